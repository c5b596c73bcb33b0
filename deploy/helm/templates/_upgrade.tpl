{{/* The pod template of the nodes or the edges, as JSON. */}}
{{- define "modmirror.podTemplate" -}}
{{ include (empty (include "modmirror.centre" .) | ternary "modmirror.nodePod" "modmirror.edgePod") . | fromYaml | toJson }}
{{- end }}

{{/* The name of the value that requests a restore, if one does. */}}
{{- define "modmirror.restores" -}}
{{ if .Values.backup.restore }}backup.restore{{ else if (.Values.bucket | default dict).restore }}bucket.restore{{ end }}
{{- end }}

{{/* A quantity such as 1.5Gi, in thousandths. The API server changes the units, so the texts cannot be compared. */}}
{{- define "modmirror.thousandths" -}}
{{- $units := dict "" 1 "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 0x400 "Mi" 0x100000 "Gi" 0x40000000 "Ti" 0x10000000000 -}}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) -}}
{{- if not (hasKey $units $unit) }}{{ fail (printf "%v has an unknown unit; write it as in 500m, 512Mi or 2Gi" .) }}{{ end -}}
{{- mulf (toString . | trimSuffix $unit) (get $units $unit) 1000 | ceil | int64 -}}
{{- end }}

{{- define "modmirror.howToSkip" -}}
Nothing was changed. To upgrade anyway, set skipUpgradeChecks=true in the values of the modmirror chart
{{- end }}

{{/* Stops an upgrade, with a message that does not end in a full stop. */}}
{{- define "modmirror.refuse" -}}
{{ fail (printf "%s. %s" . (include "modmirror.howToSkip" .)) }}
{{- end }}

{{/* Stops an upgrade that cannot work. The message comes last, because it may end in a command. */}}
{{- define "modmirror.forbid" -}}
{{ fail (print "this upgrade cannot work, even with skipUpgradeChecks: " .) }}
{{- end }}

{{/* Annotations with the current and the former places of the backups, each as CLAIM/DIRECTORY. A directory belongs to one
cluster, so the backups would fail if an outdated values file named the directory from before a restore. */}}
{{- define "modmirror.backupHistory" -}}
{{- $saved := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-maintenance" (include "modmirror.name" .)) | dig "metadata" "annotations" dict -}}
{{- $current := get $saved "modmirror/backups" -}}
{{- $former := get $saved "modmirror/former-backups" | splitList " " | compact -}}
{{- $next := "" -}}
{{- with .Values.backup.claim }}{{ $next = printf "%s/%s" . $.Values.backup.directory }}{{ end -}}

{{- if .Values.backup.restore -}}
  {{- $former = append $former $next -}}
  {{- $next = "" -}}
{{- else if not .Values.skipUpgradeChecks -}}
  {{- $advice := "Set a new backup.directory, and save it in your values file" -}}
  {{- with $current }}{{ $advice = printf "Save backup.claim=%s and backup.directory=%s in your values file" (dir .) (base .) }}{{ end -}}
  {{- if has $next $former -}}
    {{- include "modmirror.refuse" (printf "the backups would return to the directory %s, where they fail after a restore or a recovery. %s" (base $next) $advice) -}}
  {{- else if and $former $current (not $next) -}}
    {{- include "modmirror.refuse" (printf "the backups would stop, because backup.claim is empty. %s" $advice) -}}
  {{- else if and .Chart.IsRoot $current $next (ne (dir $current) (dir $next)) -}}
    {{- if not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace .Values.backup.claim) -}}
      {{- include "modmirror.refuse" (printf "the backups would stop, because the PVC %s does not exist. Create it, or correct backup.claim" .Values.backup.claim) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- if $next }}{{ $former = without (append $former $current) $next }}{{ end -}}
modmirror/backups: {{ quote $next }}
modmirror/former-backups: {{ compact $former | uniq | join " " | quote }}
{{- end }}

{{/* Refuses the changes that the StatefulSet .installed cannot follow. */}}
{{- define "modmirror.checkStatefulSet" -}}
{{- $values := .root.Values -}}
{{- $pod := .installed.spec.template.spec -}}

{{- $claim := (first .installed.spec.volumeClaimTemplates).spec -}}
{{- $size := $claim.resources.requests.storage -}}
{{- $class := get $claim "storageClassName" -}}
{{- $hasSize := eq (include "modmirror.thousandths" $size) (include "modmirror.thousandths" $values.storage.size) -}}
{{- if not (and $hasSize (eq $class (default "" $values.storage.className))) -}}
  {{- include "modmirror.forbid" (printf "Kubernetes cannot change the volumes of a StatefulSet. Keep storage.size=%s and storage.className=%q, or follow docs/kubernetes.md#grow-the-volumes" $size $class) -}}
{{- end -}}

{{- $grows := gt (int $values.replicas) (include "modmirror.installedReplicas" .root | int) -}}
{{- if and $grows $pod.affinity (not $values.spread.requireNodes) -}}
  {{- include "modmirror.refuse" "the running pods would keep the new ones off their workers. First upgrade with only spread.requireNodes=false, wait for the rollout, and then raise replicas" -}}
{{- end -}}

{{- /* A parent chart may change these Secrets in the same upgrade. */ -}}
{{- $tokens := list -}}
{{- range concat $pod.volumes (include "modmirror.volumes" .root | fromYamlArray) -}}
  {{- if eq .name "token" -}}
    {{- $secret := lookup "v1" "Secret" $.root.Release.Namespace .secret.secretName -}}
    {{- $tokens = dig "data" "cluster-token" "" $secret | b64dec | trim | append $tokens -}}
  {{- end -}}
{{- end -}}
{{- if and .root.Chart.IsRoot (gt (int $values.replicas) 1) (gt (compact $tokens | uniq | len) 1) -}}
  {{- include "modmirror.refuse" "the new pods would have another cluster token, so the running ones would refuse them. Copy the current token into the Secret of secrets.clusterToken" -}}
{{- end -}}

{{- $restore := include "modmirror.restores" .root -}}
{{- range $pod.initContainers }}{{ if eq .name "restore" }}{{ $restore = "" }}{{ end }}{{ end -}}
{{- if and $restore (lookup "v1" "PersistentVolumeClaim" .root.Release.Namespace (printf "data-%s-0" .installed.metadata.name)) -}}
  {{- include "modmirror.refuse" (printf "%s needs an empty volume, so the pod could not start. Set it to false, or follow docs/kubernetes.md#restore-over-existing-volumes" $restore) -}}
{{- end -}}
{{- end }}
