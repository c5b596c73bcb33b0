{{- $name := include "modmirror.name" . }}
{{- $isGKE := and .Values.route.parentRefs (.Capabilities.APIVersions.Has "networking.gke.io/v1/HealthCheckPolicy") }}
{{- $scheme := ternary "http" "https" (empty .Values.secrets.tls) }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  sessionAffinity: {{ .Values.service.sessionAffinity }}
  selector: {{- include "modmirror.nodeLabels" . | nindent 4 }}
  ports:
    - name: {{ $scheme }}
      port: {{ .Values.service.port }}
      targetPort: client
      {{- if and $isGKE .Values.secrets.tls }}
      appProtocol: HTTPS
      {{- end }}
---
# This name has the addresses of all ready pods, so a client tries the next one if a worker is lost. It also exists for
# a single pod, so that scaling down breaks no client.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-pods
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- include "modmirror.nodeLabels" . | nindent 4 }}
  ports:
    - {name: {{ $scheme }}, port: 3000, targetPort: client}
{{- if not (include "modmirror.centre" .) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # nodes must find each other to become ready
  selector: {{- include "modmirror.nodeLabels" . | nindent 4 }}
  ports:
    - {name: peer, port: 3001, targetPort: peer}
{{- end }}
{{- if and (gt (int .Values.replicas) 1) (or .Values.backup.claim (.Values.bucket | default dict).url) }}
---
# Backups and drills reach any ready node here.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-ready
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
spec:
  sessionAffinity: ClientIP # a command expects the same node on each of its connections
  sessionAffinityConfig: {clientIP: {timeoutSeconds: 86400}}
  selector: {{- include "modmirror.nodeLabels" . | nindent 4 }}
  ports:
    - {name: peer, port: 3001, targetPort: peer}
{{- end }}
{{- if .Values.route.parentRefs }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
spec:
  parentRefs: {{ toJson .Values.route.parentRefs }}
  hostnames: {{ toJson .Values.route.hostnames }}
  rules:
    - backendRefs:
        - {name: {{ $name }}, port: {{ .Values.service.port }}}
      {{- with .Values.route.timeout }}
      timeouts: {request: {{ . }}}
      {{- end }}
{{- if $isGKE }}
---
# GKE's gateway ignores the readiness probe. By default it checks "/", which is 401 with require-login.
apiVersion: networking.gke.io/v1
kind: HealthCheckPolicy
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
spec:
  targetRef: {group: "", kind: Service, name: {{ $name }}}
  default:
    checkIntervalSec: 3
    timeoutSec: 2
    config:
      type: {{ upper $scheme }}
      {{ $scheme }}HealthCheck: {portSpecification: USE_SERVING_PORT, requestPath: /readyz}
{{- end }}
{{- else if .Values.route.hostnames }}
{{- fail "route.hostnames needs route.parentRefs; name your Gateway there" }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "modmirror.nodeLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 3000}]
      {{- with .Values.networkPolicy.clients }}
      from: {{ toJson . }}
      {{- end }}
    {{- if not (include "modmirror.centre" .) }}
    - ports: [{port: 3001}]
      from:
        - podSelector:
            matchLabels: {{- include "modmirror.labels" . | nindent 14 }}
    {{- end }}
{{- end }}
