# Three nodes and two runners, for Kubernetes 1.31 or later. See docs/guide/containers.md.

# The names of the nodes. No node is ready before they have found each other.
apiVersion: v1
kind: Service
metadata:
  name: clinch-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: clinch}
  ports:
    - {name: quic, port: 7420, protocol: UDP}
---
# The gateways that are ready, for clients.
apiVersion: v1
kind: Service
metadata:
  name: clinch
spec:
  selector: {app: clinch}
  ports:
    - {name: http, port: 6420}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: clinch
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: clinch}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: clinch
spec:
  serviceName: clinch-nodes
  replicas: 3
  # The number of a pod is that of its node.
  ordinals: {start: 1}
  # One node alone does not become ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: clinch}
  template:
    metadata:
      labels: {app: clinch}
    spec:
      terminationGracePeriodSeconds: 120
      # The links would be variables that begin with CLINCH_.
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: clinch}
      containers:
        - name: clinch
          image: clinch
          command:
            - sh
            - -c
            - |
              if [ "$CLINCH_NODE" = "$FOUNDER" ] && [ -n "$UNTIL" ]; then export CLINCH_CLUSTER_BOOTSTRAP="$UNTIL" CLINCH_CLUSTER_JOIN=; fi
              exec clinch start --config /etc/clinch/clinch.toml
          env:
            - name: CLINCH_NODE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            - {name: CLINCH_ADVERTISE, value: "clinch-$(CLINCH_NODE).clinch-nodes:7420"}
            - {name: CLINCH_CLUSTER_JOIN, value: "clinch-nodes:7420"}
            - {name: CLINCH_CERT_DIR, value: /etc/clinch}
            - {name: CLINCH_EXAMPLE_ACTORS, value: "false"}
            # The node that creates the cluster, and until when it may. This ConfigMap exists for the first start only.
            - name: FOUNDER
              valueFrom:
                configMapKeyRef: {name: clinch-first-start, key: founder, optional: true}
            - name: UNTIL
              valueFrom:
                configMapKeyRef: {name: clinch-first-start, key: until, optional: true}
          ports:
            - {name: http, containerPort: 6420}
            - {name: quic, containerPort: 7420, protocol: UDP}
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          livenessProbe:
            httpGet: {path: /health, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: {cpu: "1", memory: 2Gi}
            # The memory budget of the node is three quarters of this limit, or else of the whole machine.
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/clinch}
            - {name: files, mountPath: /etc/clinch, readOnly: true}
      volumes:
        - name: files
          secret: {secretName: clinch, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
---
# The rest is for TypeScript actors. Delete it if you have none.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: clinch-runner
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: clinch-runner}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: clinch-runner
spec:
  replicas: 2
  # A runner has no port to probe. One that ends at its start replaces no old one.
  minReadySeconds: 20
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 100%}
  selector:
    matchLabels: {app: clinch-runner}
  template:
    metadata:
      labels: {app: clinch-runner}
    spec:
      terminationGracePeriodSeconds: 120
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: clinch-runner}
      containers:
        - name: runner
          image: clinch-runner
          env:
            - {name: CLINCH_ENDPOINT, value: "http://clinch:6420"}
            # Raise it with each new image.
            - {name: RIVET_ENVOY_VERSION, value: "1"}
            - name: CLINCH_TOKEN
              valueFrom:
                secretKeyRef: {name: clinch-runner, key: token}
          resources:
            requests: {cpu: "1", memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
