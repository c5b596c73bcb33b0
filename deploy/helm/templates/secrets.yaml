{{- $name := include "modmirror.name" . }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-config
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
data:
  modmirror.yaml: {{ include "modmirror.config" . | b64enc }}
{{- $token := printf "%s-token" $name }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace $token }}
{{- /* If the operator names the generated Secret, it must stay in the release, or Helm would delete it. */}}
{{- $isGenerated := eq (dig "metadata" "labels" "app.kubernetes.io/name" "" $installed) "modmirror" }}
{{- $isOurs := eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $installed) .Release.Name }}
{{- $isNamed := and $isGenerated $isOurs (eq (toString .Values.secrets.clusterToken) $token) }}
{{- if or $isNamed (not (or .Values.secrets.clusterToken (include "modmirror.centre" .))) }}
{{- /* The format of peer.Token: a mark, 32 bytes in base64url, and a checksum. */}}
{{- $body := randBytes 32 | replace "+" "-" | replace "/" "_" | trimSuffix "=" | printf "modmirror-cluster-1.%s" }}
{{- $new := printf "%s.%s" $body (sha256sum $body | trunc 8) | b64enc }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $token }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
  {{- if $isNamed }}
  annotations: {helm.sh/resource-policy: keep} # a new install with these values needs it
  {{- end }}
data:
  cluster-token: {{ dig "data" "cluster-token" $new $installed }}
{{- end }}
