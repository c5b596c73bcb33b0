{{/* The parts of the pod that checks an upgrade. It runs before Helm changes any object, so it must not depend on an
object that the same upgrade may create or change. Below a parent chart, that can be any object that the values name.

Most of these templates take .root, the .installed StatefulSet or Deployment, and the spec of the new .pod. */}}

{{/* Not empty if the check runs. Only an upgrade that replaces the pods has it, so that maintenance needs no worker for it.
A release of an older chart has no checksum to compare. */}}
{{- define "modmirror.runsCheck" -}}
{{- $namespace := .root.Release.Namespace -}}
{{- $checksum := dig "metadata" "annotations" "modmirror/pod" "" .installed -}}
{{- $paused := lookup "v1" "ConfigMap" $namespace (print .installed.metadata.name "-maintenance") | dig "data" "MAINTENANCE_PODS" "" -}}
{{- $isMaintenance := or $paused (.root.Values.maintenance | default dict).pods -}}
{{- $runs := and (ne $checksum (include "modmirror.podTemplate" .root | sha256sum)) (or $checksum (not $isMaintenance)) -}}

{{- /* If the parent adds the registry's credential, no pod can pull the image yet. */ -}}
{{- range .pod.imagePullSecrets -}}
  {{- $isNew := not (has . ($.installed.spec.template.spec.imagePullSecrets | default list)) -}}
  {{- if and $isNew (not $.root.Chart.IsRoot) (not (lookup "v1" "Secret" $namespace .name)) }}{{ $runs = false }}{{ end -}}
{{- end -}}
{{- if $runs }}true{{ end -}}
{{- end }}

{{/* Not empty if the check also starts a temporary node. That needs the files and the identity of the new pods, so there
must be no parent chart, no new workload identity, and no PVC, which a running pod may hold. */}}
{{- define "modmirror.checkStartsNode" -}}
{{- $starts := .Chart.IsRoot -}}
{{- range .Values.extraVolumes }}{{ if .persistentVolumeClaim }}{{ $starts = false }}{{ end }}{{ end -}}

{{- $wanted := .Values.serviceAccount | default dict -}}
{{- if and (not $wanted.name) (include "modmirror.serviceAccount" .) -}}
  {{- $account := lookup "v1" "ServiceAccount" .Release.Namespace (include "modmirror.name" .) -}}
  {{- if not (or $account (.Values.bucket | default dict).credentialsSecret) }}{{ $starts = false }}{{ end -}}
  {{- range $key, $value := $wanted.annotations -}}
    {{- if ne (dig "metadata" "annotations" $key "" $account) (toString $value) }}{{ $starts = false }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- if $starts }}true{{ end -}}
{{- end }}

{{/* The service account of the check. If the upgrade has yet to create that of the new pods, it is that of the old ones. */}}
{{- define "modmirror.checkAccount" -}}
{{- $account := .pod.serviceAccountName | default "" -}}
{{- $mustExist := and .root.Chart.IsRoot (.root.Values.serviceAccount | default dict).name -}}
{{- if and $account (not $mustExist) -}}
  {{- $account = "" -}}
  {{- range list .installed.spec.template.spec.serviceAccountName .pod.serviceAccountName | compact -}}
    {{- if lookup "v1" "ServiceAccount" $.root.Release.Namespace . }}{{ $account = . }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- $account -}}
{{- end }}

{{/* Refuses a missing Secret or PVC, for which Kubernetes would wait until Helm times out. */}}
{{- define "modmirror.checkVolumes" -}}
{{- $namespace := .root.Release.Namespace -}}
{{- $refusal := "the new pods need the %s %s, which does not exist. Create it, or correct the values" -}}
{{- $generatesToken := not (or .root.Values.secrets.clusterToken (include "modmirror.centre" .root)) -}}
{{- range .pod.volumes -}}
  {{- $mustExist := or (and $.root.Chart.IsRoot (ne .name "config")) (and $generatesToken (eq .name "token")) -}}
  {{- if and $mustExist .secret (not .secret.optional) (not (lookup "v1" "Secret" $namespace .secret.secretName)) -}}
    {{- include "modmirror.refuse" (printf $refusal "Secret" .secret.secretName) -}}
  {{- end -}}
{{- end -}}

{{- range .root.Values.extraVolumes -}}
  {{- $claim := dig "persistentVolumeClaim" "claimName" "" . -}}
  {{- if and $claim $.root.Chart.IsRoot (not (lookup "v1" "PersistentVolumeClaim" $namespace $claim)) -}}
    {{- include "modmirror.refuse" (printf $refusal "PVC" $claim) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* The resources of the check, as JSON. A new pod takes the place of an old one, so the check requests only the increase,
and thus fits on a full worker. If a LimitRange has a lower bound for a request, the check makes that of a new pod. */}}
{{- define "modmirror.checkResources" -}}
{{- $bounded := dict -}}
{{- range (lookup "v1" "LimitRange" .root.Release.Namespace "").items -}}
  {{- range .spec.limits }}{{ $bounded = merge $bounded (default dict .min) (default dict .maxLimitRequestRatio) }}{{ end -}}
{{- end -}}

{{- $wanted := (first .pod.containers).resources | default dict -}}
{{- $current := (first .installed.spec.template.spec.containers).resources | default dict -}}
{{- $limits := $wanted.limits | default dict -}}
{{- $requests := dict -}}
{{- range $key := list "cpu" "memory" "ephemeral-storage" -}}
  {{- $limit := get $limits $key | default 0 -}}
  {{- $new := dig "requests" $key $limit $wanted | default 0 | include "modmirror.thousandths" | int64 -}}
  {{- $old := dig "requests" $key (dig "limits" $key 0 $current) $current | include "modmirror.thousandths" | int64 -}}
  {{- if and $limit (gt $new (include "modmirror.thousandths" $limit | int64)) -}}
    {{- include "modmirror.forbid" (printf "resources.requests.%s is above its limit of %v; raise resources.limits.%[1]s too" $key $limit) -}}
  {{- end -}}

  {{- $request := hasKey $bounded $key | ternary $new (sub $new $old | max 0) -}}
  {{- if or $new $limit }}{{ $_ := set $requests $key (printf "%dm" $request) }}{{ end -}}
{{- end -}}
{{- dict "requests" $requests "limits" $limits | toJson -}}
{{- end }}
