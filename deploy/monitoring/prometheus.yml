# Scrapes three nodes. See docs/guide/monitoring.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # The rules and the dashboard need this name, and the label `cluster`.
  - job_name: clinch
    # For a cluster from `clinch init`, with the `ca.pem` of its folder:
    # scheme: https
    # tls_config:
    #   ca_file: ca.pem
    authorization:
      # Holds a token of the kind `metrics`.
      credentials_file: clinch-token
    static_configs:
      # The gateway of each node, not a load balancer.
      - targets: ["10.0.0.1:6420", "10.0.0.2:6420", "10.0.0.3:6420"]
        labels:
          cluster: shop
