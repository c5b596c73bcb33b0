# Three nodes on three workers, without Helm. The chart in deploy/helm also has TLS, an Ingress, alerts, backups and recovery.
# Set the image below, then run:
#
#	modmirror cluster token --new | kubectl create secret generic modmirror --from-file=cluster-token=/dev/stdin
#	kubectl apply -f deploy/kubernetes/modmirror.yaml
#
# Clients use GOPROXY=http://modmirror-pods.NAMESPACE:3000. Read docs/kubernetes.md before you scale down or replace a volume.
#
# For more settings, add modmirror.yaml and its credential files to the Secret, and --config=/secret/modmirror.yaml to args.
# For TLS, set --listen-cert and --listen-key, "scheme: HTTPS" in the three probes, and the annotation prometheus.io/scheme: https.
# The alerts need the label job="modmirror". If Prometheus discovers pods by annotation, add this to its relabel_configs:
#
#	- {source_labels: [__meta_kubernetes_pod_label_app], regex: (modmirror), target_label: job}
apiVersion: v1
kind: Service
metadata:
  name: modmirror
  labels: {app: modmirror}
spec:
  selector: {app: modmirror}
  ports:
    - {name: http, port: 3000, targetPort: http}
---
# This name has the addresses of all ready pods, so a client tries the next one if a worker is lost.
apiVersion: v1
kind: Service
metadata:
  name: modmirror-pods
  labels: {app: modmirror}
spec:
  clusterIP: None
  selector: {app: modmirror}
  ports:
    - {name: http, port: 3000, targetPort: http}
---
# The nodes find each other here, ready or not: a cluster that is forming is not ready yet.
apiVersion: v1
kind: Service
metadata:
  name: modmirror-peers
  labels: {app: modmirror}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: modmirror}
  ports:
    - {name: peer, port: 3001, targetPort: peer}
---
# Keeps the quorum while workers are drained.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: modmirror
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: modmirror}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: modmirror
  labels: {app: modmirror}
spec:
  serviceName: modmirror-peers
  replicas: 3
  minReadySeconds: 60 # cluster DNS caches the old address of a pod for 30 s
  podManagementPolicy: Parallel # the first one cannot become ready before it sees the others
  selector:
    matchLabels: {app: modmirror}
  template:
    metadata:
      labels: {app: modmirror}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "3000"
        prometheus.io/path: /metrics
    spec:
      terminationGracePeriodSeconds: 330 # longer than --drain-delay, --drain-timeout, and 5 s to hand over the leadership
      enableServiceLinks: false # they would set MODMIRROR_PORT and the like, which read as settings
      automountServiceAccountToken: false
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: modmirror}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: modmirror}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: modmirror
          image: modmirror # push the image of deploy/Dockerfile to your registry, and name it here
          args:
            - serve
            - --data-dir=/data
            - --listen=:3000
            - --peer-listen=:3001
            - --advertise=$(POD_NAME).modmirror-peers.$(POD_NAMESPACE).svc:3001
            - --node-id=$(POD_NAME)
            - --bootstrap-expect=3
            - --join=dns:modmirror-peers.$(POD_NAMESPACE).svc:3001
            - --cluster-token-file=/secret/cluster-token
            - --drain-delay=10s # until Services and load balancers have dropped the pod
            - --drain-timeout=5m # lets large downloads finish
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          ports:
            - {name: http, containerPort: 3000}
            - {name: peer, containerPort: 3001}
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            failureThreshold: 2
          resources:
            requests: {cpu: 500m, memory: 512Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secret, mountPath: /secret, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: secret
          secret:
            secretName: modmirror
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 100Gi}}
