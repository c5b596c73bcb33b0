{{- $name := include "modmirror.name" . }}
{{- if include "modmirror.centre" . }}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- include "modmirror.forbid" "this release is a cluster, and edge.centre would stop it; install the edges under another release name" }}
{{- end }}
{{- if gt (int .Values.replicas) 1 }}{{ fail "replicas is for a cluster; set edge.replicas" }}{{ end }}
{{- if or (.Values.bucket | default dict).url .Values.backup.claim .Values.backup.restore }}
{{- fail "an edge has no data of its own; remove the values below bucket and backup" }}
{{- end }}
{{- if hasKey .Values.config "cache-size" }}{{ fail "config.cache-size is set by the chart; set edge.cacheSize" }}{{ end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
  annotations:
    modmirror/pod: {{ include "modmirror.podTemplate" . | sha256sum | quote }}
spec:
  replicas: {{ int .Values.edge.replicas }}
  minReadySeconds: 30 # cluster DNS caches the addresses of the old pods for 30 s
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1} # while the primary mirror is down, only the old pods can serve
  selector:
    matchLabels: {{- include "modmirror.nodeLabels" . | nindent 6 }}
  template: {{- include "modmirror.edgePod" . | nindent 4 }}
{{- if gt (int .Values.edge.replicas) 1 }}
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
{{- else if (.Values.edge | default dict).tokenSecret }}
{{- fail "edge.tokenSecret needs edge.centre" }}
{{- end }}

{{- define "modmirror.edgePod" }}
{{- $name := include "modmirror.name" . }}
{{- /* The catalog and running downloads need room too. Without the request, a full worker evicts these pods first. */}}
{{- $cache := regexFind "^[0-9]+" .Values.edge.cacheSize | int }}
{{- $disk := dict "requests" (dict "ephemeral-storage" (printf "%dGi" (add $cache (div $cache 4) 2))) }}
{{- $values := set (deepCopy .Values) "resources" (merge (deepCopy (.Values.resources | default dict)) $disk) -}}
metadata:
  labels: {{- include "modmirror.nodePodLabels" . | nindent 4 }}
  annotations: {{ merge (dict "checksum/config" (include "modmirror.config" . | sha256sum)) .Values.podAnnotations | toJson }}
spec:
  {{- include "modmirror.pod" . | nindent 2 }}
  {{- with (.Values.serviceAccount | default dict).name }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  terminationGracePeriodSeconds: {{ include "modmirror.gracePeriod" . }}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: kubernetes.io/hostname
      whenUnsatisfiable: ScheduleAnyway # a rollout needs a place for one more pod
      labelSelector:
        matchLabels: {{- include "modmirror.nodeLabels" . | nindent 10 }}
    - maxSkew: 1
      topologyKey: topology.kubernetes.io/zone
      whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" .Values.spread.requireZones }}
      labelSelector:
        matchLabels: {{- include "modmirror.nodeLabels" . | nindent 10 }}
  {{- if .Values.extraContainers }}
  initContainers: {{ include "modmirror.sidecars" . }}
  {{- end }}
  containers:
    - name: modmirror
      {{- include "modmirror.container" (dict "Values" $values) | nindent 6 }}
      args:
        - edge
        - {{ quote .Values.edge.centre }}
        - --token-file=/token/edge-token
        - --cache-size={{ .Values.edge.cacheSize }}
        - --config=/config/modmirror.yaml
        - --listen=:3000
        - --drain-delay={{ include "modmirror.drainDelay" . }}s
        - --drain-timeout={{ int .Values.drainTimeoutSeconds }}s
        {{- if .Values.secrets.tls }}
        - --listen-cert=/tls/tls.crt
        - --listen-key=/tls/tls.key
        {{- end }}
      env: {{ toJson .Values.env }}
      ports:
        - {name: client, containerPort: 3000}
      {{- include "modmirror.probes" . | nindent 6 }}
      volumeMounts:
        {{- include "modmirror.mounts" . | nindent 8 }}
        - {name: data, mountPath: /data}
        - {name: config, mountPath: /config, readOnly: true}
        {{- if .Values.secrets.tls }}
        - {name: tls, mountPath: /tls, readOnly: true}
        {{- end }}
  volumes:
    {{- include "modmirror.volumes" . | nindent 4 }}
    - {name: data, emptyDir: {}}
    - name: config
      secret: {secretName: {{ $name }}-config, defaultMode: 0440}
    {{- with .Values.secrets.tls }}
    - name: tls
      secret: {secretName: {{ quote . }}, defaultMode: 0440}
    {{- end }}
{{- end }}
