{{- $name := include "modmirror.name" . }}
{{- $m := .Values.monitoring }}
{{- if $m.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
    {{- with $m.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "modmirror.nodeLabels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: client
      {{- if .Values.secrets.tls }}
      {{- if not $m.tlsConfig }}{{ fail "with secrets.tls, set monitoring.tlsConfig.serverName to the name in the certificate" }}{{ end }}
      scheme: https
      tlsConfig: {{ toJson $m.tlsConfig }}
      {{- end }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ quote $m.job }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]} # a new pod has a new address
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
    {{- with $m.labels }}{{ toYaml . | nindent 4 }}{{ end }}
{{- $rules := .Files.Get "files/modmirror.rules.yml" | replace `job="modmirror"` (printf "job=%q" $m.job) }}
{{- if include "modmirror.backupDirectory" . }}
{{- $rules = print $rules (include "modmirror.jobAlerts" (dict "root" . "task" "backup")) }}
{{- end }}
{{- if include "modmirror.drillSources" . | fromYaml }}
{{- $rules = print $rules (include "modmirror.jobAlerts" (dict "root" . "task" "drill")) }}
{{- end }}
{{- with $m.runbookURL }}
{{- $rules = replace "runbook_url: " (printf "runbook_url: %s/" (trimSuffix "/" .)) $rules }}
{{- end }}
{{- $spec := fromYaml $rules }}
{{- if include "modmirror.centre" . }}
{{- /* Each edge numbers the policies that it has adopted, so the versions of two edges differ. */}}
{{- range $spec.groups }}
{{- $kept := list }}
{{- range .rules }}{{ if ne .alert "ModmirrorPolicyOutdated" }}{{ $kept = append $kept . }}{{ end }}{{ end }}
{{- $_ := set . "rules" $kept }}
{{- end }}
{{- end }}
spec: {{- toYaml $spec | nindent 2 }}
{{- end }}
{{- if $m.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
    grafana_dashboard: "1"
data:
  modmirror.json: {{ .Files.Get "files/modmirror.json" | toJson }}
{{- end }}
