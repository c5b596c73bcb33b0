{{- $name := include "modmirror.name" . }}
{{- $ingress := .Values.ingress | default dict }}
{{- if $ingress.hosts }}
{{- /* For the two controllers that are based on nginx, which by default accepts 1 MiB and waits 60 s. An uploaded zip has
up to 500 MiB, and a new version is fetched and verified before its first byte is sent. */}}
{{- $defaults := dict
  "nginx.ingress.kubernetes.io/proxy-body-size" "512m"
  "nginx.ingress.kubernetes.io/proxy-read-timeout" "900"
  "nginx.ingress.kubernetes.io/proxy-request-buffering" "off"
  "nginx.org/client-max-body-size" "512m"
  "nginx.org/proxy-read-timeout" "900s"
  "nginx.org/proxy-buffering" "False" }}
{{- if .Values.secrets.tls }}
{{- $defaults = merge $defaults (dict "nginx.ingress.kubernetes.io/backend-protocol" "HTTPS" "nginx.org/ssl-services" $name) }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
  annotations: {{ mergeOverwrite $defaults ($ingress.annotations | default dict) | toJson }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $ingress.tlsSecret }}
  tls:
    - {secretName: {{ quote . }}, hosts: {{ toJson $ingress.hosts }}}
  {{- end }}
  rules:
    {{- range $ingress.hosts }}
    - host: {{ quote . }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: {name: {{ $name }}, port: {number: {{ $.Values.service.port }}}}
    {{- end }}
{{- else }}
{{- range $key, $value := $ingress }}
{{- if $value }}{{ fail (printf "ingress.%s needs ingress.hosts" $key) }}{{ end }}
{{- end }}
{{- end }}
