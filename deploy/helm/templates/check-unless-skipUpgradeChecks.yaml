{{- /* If Kubernetes rejects the pod, Helm prints the name of this file. If the pod does not start, it prints only the
pod's name. So both names say how to skip the check.

Without an installed release, as with "helm template" and Argo CD, this file is empty. */}}
{{- $name := include "modmirror.name" . }}
{{- $centre := include "modmirror.centre" . }}
{{- $installed := lookup "apps/v1" (empty $centre | ternary "StatefulSet" "Deployment") .Release.Namespace $name }}
{{- if and $installed (not .Values.skipUpgradeChecks) }}
{{- $upgrade := dict "root" . "installed" $installed "pod" (include "modmirror.podTemplate" . | fromJson).spec }}
{{- if not $centre }}{{ include "modmirror.checkStatefulSet" $upgrade }}{{ end }}

{{- if include "modmirror.runsCheck" $upgrade }}
{{- include "modmirror.checkVolumes" $upgrade }}
{{- $pod := $upgrade.pod }}
{{- $oldPod := $installed.spec.template.spec }}
{{- $node := first $pod.containers }}
{{- $startsNode := include "modmirror.checkStartsNode" . }}

{{- /* The check leaves out these volumes. An emptyDir cannot replace them, because they may be mounted over a file. */}}
{{- $omitted := list }}
{{- range $pod.volumes }}
  {{- $isAvailable := or $startsNode (and $.Chart.IsRoot (not .persistentVolumeClaim) (not .csi)) }}
  {{- if not (or $isAvailable (has .name (list "tmp" "data" "config"))) }}{{ $omitted = append $omitted .name }}{{ end }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-check
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  modmirror.yaml: {{ include "modmirror.config" . | b64enc }}
---
# Validates the new settings with the new image. It is not a Job, which would hide the reason if Kubernetes rejects the
# pod. It copies the node's container, probes included, so that the same admission policies accept it.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-check-unless-skipupgradechecks
  namespace: {{ quote .Release.Namespace }}
  {{- /* With an injected sidecar, the pod would never end. */}}
  {{- $noSidecar := dict "linkerd.io/inject" "disabled" "vault.hashicorp.com/agent-pre-populate-only" "true" }}
  {{- if not $startsNode }}{{ $_ := set $noSidecar "vault.hashicorp.com/agent-inject" "false" }}{{ end }}
  labels: {{ set (include "modmirror.podLabels" . | fromYaml) "sidecar.istio.io/inject" "false" | toJson }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-1" # before members are removed
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    {{- $ofAbsentContainer := "container.apparmor.security.beta.kubernetes.io/maintenance" }}
    {{- omit (merge $noSidecar .Values.podAnnotations) $ofAbsentContainer | toYaml | nindent 4 }}
  {{- with (lookup "v1" "Secret" .Release.Namespace (print $name "-config")).metadata }}
  # A failed pod stays, for its log. "kubectl drain" refuses a pod without a controller, and a StatefulSet would disown it.
  ownerReferences: [{apiVersion: v1, kind: Secret, name: {{ .name }}, uid: {{ quote .uid }}, controller: true}]
  {{- end }}
spec:
  {{- $common := include "modmirror.pod" . | fromYaml }}
  {{- if not (or .Chart.IsRoot (deepEqual $pod.priorityClassName $oldPod.priorityClassName)) }}
  {{- $common = omit $common "priorityClassName" }}
  {{- end }}
  {{- toYaml $common | nindent 2 }}
  {{- with include "modmirror.checkAccount" $upgrade }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  restartPolicy: Never
  activeDeadlineSeconds: 280 # a pod that waits for its image ends before Helm gives up, by default after 5m
  terminationGracePeriodSeconds: 0
  {{- if .Values.spread.requireZones }}
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{matchExpressions: [{key: topology.kubernetes.io/zone, operator: Exists}]}]
  {{- end }}
  {{- if and $startsNode .Values.extraContainers }}
  initContainers: {{ include "modmirror.sidecars" . }}
  {{- end }}
  containers:
    - resources: {{ include "modmirror.checkResources" $upgrade }}
      {{- omit $node "resources" "args" "env" "volumeMounts" | toYaml | nindent 6 }}
      volumeMounts:
        {{- range $node.volumeMounts }}
        {{- if not (has .name $omitted) }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
      args:
        - config
        - check
        - --changed
        {{- if $startsNode }}
        - --test-start
        {{- end }}
        {{- range rest $node.args }}
        {{- /* This pod's own name can be too long for a node. */}}
        {{- $arg := replace "$(POD_NAME)" (print $name "-0") . }}
        - {{ eq . $centre | ternary (print "--edge=" .) $arg | replace "--token-file=" "--edge-token-file=" | quote }}
        {{- end }}
      env:
        - {name: ADVICE_ON_FAILURE, value: {{ include "modmirror.howToSkip" . | quote }}}
        {{- range $node.env }}
        {{- if and .valueFrom (not $.Chart.IsRoot) }}
        {{- with or .valueFrom.secretKeyRef .valueFrom.configMapKeyRef }}{{ $_ := set . "optional" true }}{{ end }}
        {{- end }}
        - {{ toJson . }}
        {{- end }}
  volumes:
    - {name: data, emptyDir: {}}
    - name: config
      secret: {secretName: {{ $name }}-check, defaultMode: 0440}
    {{- range $pod.volumes }}
    {{- if not (or (has .name (list "data" "config")) (has .name $omitted) (and $.Values.backup.restore (eq .name "backup"))) }}
    - {{ toJson . }}
    {{- end }}
    {{- end }}
{{- end }}
{{- end }}
