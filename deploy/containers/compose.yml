# Three nodes and two runners on one machine. See docs/guide/containers.md.
name: clinch

x-node: &node
  image: clinch
  pull_policy: never
  # The folder is mounted: the mount of a single file keeps the old content when an editor replaces the file.
  # Without config/clinch.toml, the nodes read clinch.toml beside this file.
  entrypoint:
    - sh
    - -c
    - |
      file=/etc/clinch/config/clinch.toml
      if [ ! -e $$file ] && [ -f /etc/clinch/clinch.toml ]; then file=/etc/clinch/clinch.toml; fi
      if [ $$# = 0 ]; then set -- start --config $$file; fi
      exec clinch "$$@"
    - clinch
  restart: unless-stopped
  stop_grace_period: 120s
  ulimits:
    nofile: 65536

x-runner: &runner
  image: clinch-runner
  pull_policy: never
  profiles: [runners]
  restart: unless-stopped
  stop_grace_period: 120s
  ulimits:
    nofile: 65536

x-runner-environment: &runner-environment
  CLINCH_TOKEN: ${RUNNER_TOKEN:-}
  # Raise it with each new image.
  RIVET_ENVOY_VERSION: ${RUNNER_VERSION:-1}

services:
  node1:
    <<: *node
    environment:
      CLINCH_NODE: "1"
      CLINCH_ADVERTISE: node1:7420
      # For the first start: FOUNDER is a time an hour ahead, and JOIN is empty.
      CLINCH_CLUSTER_BOOTSTRAP: ${FOUNDER:-false}
      CLINCH_CLUSTER_JOIN: ${JOIN-node2:7420,node3:7420}
    ports: ["127.0.0.1:6420:6420"]
    volumes:
      - data1:/var/lib/clinch
      - ./config:/etc/clinch/config:ro
      - ./clinch.toml:/etc/clinch/clinch.toml:ro
      - ./certs/1:/etc/clinch/certs:ro
  node2:
    <<: *node
    environment:
      CLINCH_NODE: "2"
      CLINCH_ADVERTISE: node2:7420
      CLINCH_CLUSTER_JOIN: node1:7420,node3:7420
    ports: ["127.0.0.1:6421:6420"]
    volumes:
      - data2:/var/lib/clinch
      - ./config:/etc/clinch/config:ro
      - ./clinch.toml:/etc/clinch/clinch.toml:ro
      - ./certs/2:/etc/clinch/certs:ro
  node3:
    <<: *node
    environment:
      CLINCH_NODE: "3"
      CLINCH_ADVERTISE: node3:7420
      CLINCH_CLUSTER_JOIN: node1:7420,node2:7420
    ports: ["127.0.0.1:6422:6420"]
    volumes:
      - data3:/var/lib/clinch
      - ./config:/etc/clinch/config:ro
      - ./clinch.toml:/etc/clinch/clinch.toml:ro
      - ./certs/3:/etc/clinch/certs:ro
  runner1:
    <<: *runner
    environment:
      <<: *runner-environment
      CLINCH_ENDPOINT: http://node1:6420
    # So it stops before its node, and its actors can save.
    depends_on: [node1]
  runner2:
    <<: *runner
    environment:
      <<: *runner-environment
      CLINCH_ENDPOINT: http://node2:6420
    depends_on: [node2]

volumes:
  data1:
  data2:
  data3:
