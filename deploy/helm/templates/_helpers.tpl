{{/* The name of a CronJob may have 52 characters, including "-backup". */}}
{{- define "modmirror.name" -}}
{{- $name := ternary .Release.Name (printf "%s-modmirror" .Release.Name) (contains "modmirror" .Release.Name) -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,44}$" $name) -}}
{{- fail (printf "the name %s must start with a letter and have at most 45 letters, digits and dashes; choose another release name" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{- define "modmirror.labels" -}}
app.kubernetes.io/name: modmirror
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{/* Selects the nodes, but not the pods of jobs. */}}
{{- define "modmirror.nodeLabels" -}}
{{ include "modmirror.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* The labels of all pods. */}}
{{- define "modmirror.podLabels" -}}
{{ include "modmirror.labels" . }}
{{- range $key, $value := .Values.podLabels }}
{{- if hasKey (include "modmirror.nodeLabels" $ | fromYaml) $key }}{{ fail (printf "the chart selects pods by %s; remove it from podLabels" $key) }}{{ end }}
{{ quote $key }}: {{ quote $value }}
{{- end }}
{{- end }}

{{- define "modmirror.nodePodLabels" -}}
{{ include "modmirror.podLabels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* In seconds. By default it is empty for a single node, whose requests no other pod takes. */}}
{{- define "modmirror.drainDelay" -}}
{{- if not (kindIs "invalid" .Values.drainDelaySeconds) }}{{ int .Values.drainDelaySeconds }}
{{- else if or (gt (int .Values.replicas) 1) (include "modmirror.centre" .) }}10
{{- end }}
{{- end }}

{{/* After the drain, a node writes to the bucket, hands the leadership over, and closes its files. */}}
{{- define "modmirror.gracePeriod" -}}
{{ add (include "modmirror.drainDelay" . | int) .Values.drainTimeoutSeconds 30 }}
{{- end }}

{{/* The URL of the primary mirror if the release has edges. With --reuse-values, a release of an older chart has no edge. */}}
{{- define "modmirror.centre" -}}
{{ (.Values.edge | default dict).centre | default "" }}
{{- end }}

{{- define "modmirror.peers" -}}
{{ include "modmirror.name" . }}-peers.{{ .Release.Namespace }}.svc:3001
{{- end }}

{{/* The replicas of the installed release, or the new value if there is none. spec.replicas will not do: pods that were
stopped with "kubectl scale" are still members. */}}
{{- define "modmirror.installedReplicas" -}}
{{ lookup "apps/v1" "StatefulSet" .Release.Namespace (include "modmirror.name" .) | dig "metadata" "annotations" "modmirror/members" .Values.replicas }}
{{- end }}

{{- define "modmirror.config" -}}
{{- range list "listen" "listen-cert" "listen-key" "data-dir" "peer-listen" "advertise" "node-id" "bootstrap-expect" "voters" "role" "join" "cluster-token-file" "drain-delay" "drain-timeout" -}}
{{- if hasKey $.Values.config . }}{{ fail (printf "config.%s is set by the chart; remove it, and see values.yaml for the related values" .) }}{{ end -}}
{{- end -}}
{{- /* With --reuse-values, a release of an older chart has no bucket and no serviceAccount. */ -}}
{{- $bucket := .Values.bucket | default dict -}}
{{- range $key, $value := $bucket -}}
{{- if and $value (not $bucket.url) }}{{ fail (printf "bucket.%s needs bucket.url" $key) }}{{ end -}}
{{- end -}}
{{- $settings := dict "bucket" $bucket.url "bucket-region" $bucket.region "bucket-endpoint" $bucket.endpoint "cache-size" $bucket.cacheSize "own-sumdb-bucket" $bucket.ownSumDB -}}
{{- if and $bucket.region (not (hasPrefix "s3://" $bucket.url)) }}{{ fail "bucket.region is only for s3://; remove it" }}{{ end -}}
{{- if and $bucket.credentialsSecret (not (hasPrefix "s3://" $bucket.url)) -}}
{{- $_ := set $settings "bucket-secret-key-file" (hasPrefix "gs://" $bucket.url | ternary "/bucket/key.json" "/bucket/AZURE_STORAGE_KEY") -}}
{{- else if $bucket.credentialsSecret -}}
{{- $settings = merge $settings (dict "bucket-access-key-file" "/bucket/AWS_ACCESS_KEY_ID" "bucket-secret-key-file" "/bucket/AWS_SECRET_ACCESS_KEY") -}}
{{- end -}}
{{- $config := dict "data-dir" "/data" -}}
{{- range $key, $value := $settings -}}
{{- if $value -}}
{{- if hasKey $.Values.config $key }}{{ fail (printf "config.%s is also set by the values below bucket; remove one of them" $key) }}{{ end -}}
{{- $_ := set $config $key $value -}}
{{- end -}}
{{- end -}}
{{ merge $config .Values.config | toYaml }}
{{- end }}

{{/* The service account of the nodes. If it is empty, they have the default one. */}}
{{- define "modmirror.serviceAccount" -}}
{{- $account := .Values.serviceAccount | default dict -}}
{{- if $account.name -}}
{{- if $account.annotations }}{{ fail "serviceAccount.annotations is for an account that the chart creates; annotate your own account instead" }}{{ end -}}
{{- $account.name -}}
{{- else if or $account.annotations (.Values.bucket | default dict).url -}}
{{- include "modmirror.name" . -}}
{{- end -}}
{{- end }}

{{/* The fields that all pods have. */}}
{{- define "modmirror.pod" -}}
enableServiceLinks: false # MODMIRROR_PORT and similar variables would be read as settings
automountServiceAccountToken: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* The fields that all containers have. */}}
{{- define "modmirror.container" -}}
image: {{ quote .Values.image }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
resources: {{ toJson .Values.resources }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* extraContainers as sidecars, in JSON. Kubernetes starts them before the node, and does not wait for them to end. */}}
{{- define "modmirror.sidecars" -}}
{{- $all := list -}}
{{- range .Values.extraContainers }}{{ $all = append $all (merge (dict "restartPolicy" "Always") .) }}{{ end -}}
{{- toJson $all -}}
{{- end }}

{{- define "modmirror.probes" -}}
{{- $scheme := ternary "HTTP" "HTTPS" (empty .Values.secrets.tls) -}}
startupProbe:
  httpGet: {path: /healthz, port: client, scheme: {{ $scheme }}}
  periodSeconds: 2
  failureThreshold: 150
livenessProbe:
  httpGet: {path: /healthz, port: client, scheme: {{ $scheme }}}
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet: {path: /readyz, port: client, scheme: {{ $scheme }}}
  periodSeconds: 2
  timeoutSeconds: 2
{{- end }}

{{- define "modmirror.volumes" -}}
- {name: tmp, emptyDir: {}}
{{- range .Values.extraVolumes }}
- {{ toJson . }}
{{- end }}
- name: token
{{- if include "modmirror.centre" . }}
  secret: {secretName: {{ required "edge.centre needs edge.tokenSecret" .Values.edge.tokenSecret | quote }}, defaultMode: 0440}
{{- else }}
  secret: {secretName: {{ .Values.secrets.clusterToken | default (printf "%s-token" (include "modmirror.name" .)) | quote }}, defaultMode: 0440}
{{- end }}
{{- with .Values.secrets.files }}
- name: files
  secret: {secretName: {{ quote . }}, defaultMode: 0440}
{{- end }}
{{- end }}

{{- define "modmirror.mounts" -}}
- {name: tmp, mountPath: /tmp}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
- {name: token, mountPath: /token, readOnly: true}
{{- if .Values.secrets.files }}
- {name: files, mountPath: /secrets, readOnly: true}
{{- end }}
{{- end }}

{{/* The volumes of a pod that uses the settings of the nodes. */}}
{{- define "modmirror.configVolumes" -}}
{{ include "modmirror.volumes" . }}
- name: config
  secret: {secretName: {{ include "modmirror.name" . }}-config, defaultMode: 0440}
{{- with (.Values.bucket | default dict).credentialsSecret }}
- name: bucket
  secret: {secretName: {{ quote . }}, defaultMode: 0440}
{{- end }}
{{- end }}

{{- define "modmirror.configMounts" -}}
{{ include "modmirror.mounts" . }}
- {name: config, mountPath: /config, readOnly: true}
{{- if (.Values.bucket | default dict).credentialsSecret }}
- {name: bucket, mountPath: /bucket, readOnly: true}
{{- end }}
{{- end }}

{{/* The variables of a container in which the operator runs commands on a stopped node. */}}
{{- define "modmirror.maintenanceEnv" -}}
- {name: MODMIRROR_CONFIG, value: /config/modmirror.yaml}
- name: POD_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
{{- range .Values.env }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* The address at which backups and drills reach a node. */}}
{{- define "modmirror.anyNode" -}}
{{- if gt (int .Values.replicas) 1 -}}
{{ include "modmirror.name" . }}-ready.{{ .Release.Namespace }}.svc:3001
{{- else -}}
{{ include "modmirror.name" . }}-0.{{ include "modmirror.peers" . }}
{{- end -}}
{{- end }}

{{/* The directory to which the CronJob writes backups. It is empty if there is no such job. */}}
{{- define "modmirror.backupDirectory" -}}
{{- if and .Values.backup.claim (not .Values.backup.restore) }}/backup/{{ .Values.backup.directory }}{{ end -}}
{{- end }}

{{/* The backups that the drill checks, as YAML, by the name of their container. With --reuse-values, a release of an
older chart has no drill. */}}
{{- define "modmirror.drillSources" -}}
{{- $drill := .Values.drill | default dict -}}
{{- $bucket := .Values.bucket | default dict -}}
{{- $sources := dict -}}
{{- if and $drill.schedule (not .Values.backup.restore) (not $bucket.restore) -}}
{{- $lacksKey := and (contains "--recipient" (toJson .Values.backup.args)) (not $drill.identitySecret) -}}
{{- if and .Values.backup.claim (not $lacksKey) }}{{ $_ := set $sources "backup" (include "modmirror.backupDirectory" .) }}{{ end -}}
{{- with $bucket.url }}{{ $_ := set $sources "bucket" . }}{{ end -}}
{{- end -}}
{{- toYaml $sources -}}
{{- end }}
