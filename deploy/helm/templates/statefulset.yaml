{{- if not (include "modmirror.centre" .) }}
{{- $name := include "modmirror.name" . }}
{{- $replicas := int .Values.replicas }}
{{- $account := include "modmirror.serviceAccount" . }}
{{- if and $account (not (.Values.serviceAccount | default dict).name) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $account }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
  annotations: {{ (.Values.serviceAccount | default dict).annotations | default dict | toJson }}
---
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
  annotations:
    modmirror/members: {{ quote $replicas }}
    modmirror/pod: {{ include "modmirror.podTemplate" . | sha256sum | quote }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ $replicas }}
  podManagementPolicy: Parallel # the first pod cannot become ready without the others
  {{- if gt $replicas 1 }}
  minReadySeconds: 60 # cluster DNS caches the old address of a pod for 30 s
  {{- end }}
  selector:
    matchLabels: {{- include "modmirror.nodeLabels" . | nindent 6 }}
  template: {{- include "modmirror.nodePod" . | nindent 4 }}
  # Claims outlive their pods. With whenScaled: Delete, scaling to zero would delete all data.
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.storage.size }}}}
{{- if gt $replicas 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "modmirror.nodeLabels" . | nindent 6 }}
{{- end }}
{{- end }}

{{- define "modmirror.nodePod" }}
{{- $name := include "modmirror.name" . }}
{{- $replicas := int .Values.replicas }}
{{- $bucket := .Values.bucket | default dict }}
{{- $account := include "modmirror.serviceAccount" . -}}
metadata:
  labels: {{- include "modmirror.nodePodLabels" . | nindent 4 }}
  annotations: {{ merge (dict "checksum/config" (include "modmirror.config" . | sha256sum)) .Values.podAnnotations (dict "kubectl.kubernetes.io/default-container" "modmirror") | toJson }}
spec:
  {{- include "modmirror.pod" . | nindent 2 }}
  {{- with $account }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  terminationGracePeriodSeconds: {{ include "modmirror.gracePeriod" . }}
  {{- if and .Values.spread.requireNodes (gt $replicas 1) }}
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- include "modmirror.nodeLabels" . | nindent 14 }}
  {{- end }}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: topology.kubernetes.io/zone
      whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" .Values.spread.requireZones }}
      labelSelector:
        matchLabels: {{- include "modmirror.nodeLabels" . | nindent 10 }}
  initContainers:
    {{- range include "modmirror.sidecars" . | fromJsonArray }}
    - {{ toJson . }}
    {{- end }}
    # It keeps the node stopped if the pod is in maintenance.pods. No probe restarts an init container.
    - name: maintenance
      {{- include "modmirror.container" . | nindent 6 }}
      args: [pause]
      envFrom:
        - configMapRef: {name: {{ $name }}-maintenance}
      env: {{- include "modmirror.maintenanceEnv" . | nindent 8 }}
      volumeMounts:
        {{- include "modmirror.configMounts" . | nindent 8 }}
        - {name: data, mountPath: /data}
  {{- if or .Values.backup.restore $bucket.restore }}
  {{- if and .Values.backup.restore $bucket.restore }}{{ fail "set only one of backup.restore and bucket.restore" }}{{ end }}
  {{- if gt $replicas 1 }}{{ fail "a restore needs replicas=1, or each pod would start its own cluster; scale up after the restore" }}{{ end }}
    - name: restore
      {{- include "modmirror.container" . | nindent 6 }}
      args:
        - restore
        {{- if $bucket.restore }}
        - {{ quote $bucket.url }}
        {{- else }}
        - /backup/{{ .Values.backup.directory }}
        {{- end }}
        - --config=/config/modmirror.yaml
        - --data-dir=/data
        {{- range .Values.backup.restoreArgs }}
        {{- /* The key is for backup.claim. A restore from the bucket would refuse it. */}}
        {{- if not (and $bucket.restore (hasPrefix "--identity=" (toString .))) }}
        - {{ quote . }}
        {{- end }}
        {{- end }}
      env:
        # With the exit code 1, the node would never start, and a retry would replace the report in the log.
        - {name: MODMIRROR_ALLOW_LOSS, value: "true"}
        {{- range .Values.env }}
        - {{ toJson . }}
        {{- end }}
      volumeMounts:
        {{- include "modmirror.configMounts" . | nindent 8 }}
        - {name: data, mountPath: /data}
        {{- if .Values.backup.restore }}
        - {name: backup, mountPath: /backup, readOnly: true}
        {{- end }}
  {{- end }}
  containers:
    - name: modmirror
      {{- include "modmirror.container" . | nindent 6 }}
      args:
        - serve
        - --config=/config/modmirror.yaml
        - --listen=:3000
        - --peer-listen=:3001
        - --node-id=$(POD_NAME)
        - --advertise=$(POD_NAME).{{ include "modmirror.peers" . }}
        - --cluster-token-file=/token/cluster-token
        {{- if gt $replicas 1 }}
        - --bootstrap-expect={{ $replicas }} # all pods, so that added ones cannot start a second cluster
        - --voters={{ $replicas }}
        - --join=dns:{{ include "modmirror.peers" . }}
        {{- end }}
        {{- with include "modmirror.drainDelay" . }}
        - --drain-delay={{ . }}s
        {{- end }}
        - --drain-timeout={{ int .Values.drainTimeoutSeconds }}s
        {{- if .Values.secrets.tls }}
        - --listen-cert=/tls/tls.crt
        - --listen-key=/tls/tls.key
        {{- end }}
      env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        {{- if not (hasKey .Values.config "zone") }}
        - name: MODMIRROR_ZONE # Kubernetes 1.35 and newer copy this label from the worker node
          valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
        {{- end }}
        {{- range .Values.env }}
        - {{ toJson . }}
        {{- end }}
      ports:
        - {name: client, containerPort: 3000}
        - {name: peer, containerPort: 3001}
      {{- include "modmirror.probes" . | nindent 6 }}
      volumeMounts:
        {{- include "modmirror.configMounts" . | nindent 8 }}
        - {name: data, mountPath: /data}
        {{- if .Values.secrets.tls }}
        - {name: tls, mountPath: /tls, readOnly: true}
        {{- end }}
  volumes:
    {{- include "modmirror.configVolumes" . | nindent 4 }}
    {{- with .Values.secrets.tls }}
    - name: tls
      secret: {secretName: {{ quote . }}, defaultMode: 0440}
    {{- end }}
    {{- if .Values.backup.restore }}
    - name: backup
      persistentVolumeClaim: {claimName: {{ required "backup.restore needs backup.claim" .Values.backup.claim | quote }}}
    {{- end }}
{{- end }}
