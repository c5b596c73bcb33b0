{{- /* Without an installed release, as with "helm template" and Argo CD, this file is empty. */}}
{{- $name := include "modmirror.name" . }}
{{- $centre := include "modmirror.centre" . }}
{{- $installed := lookup "apps/v1" (empty $centre | ternary "StatefulSet" "Deployment") .Release.Namespace $name }}
{{- if and $installed (not .Values.skipUpgradeChecks) }}
{{- if not $centre }}{{ include "modmirror.checkStatefulSet" (dict "root" . "installed" $installed) }}{{ end }}

{{- /* Only an upgrade that replaces the pods has the hook, so that maintenance needs no worker for it. A release of an older
chart has no checksum to compare. */}}
{{- $template := include "modmirror.podTemplate" . }}
{{- $checksum := dig "metadata" "annotations" "modmirror/pod" "" $installed }}
{{- $paused := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-maintenance" $name) | dig "data" "MAINTENANCE_PODS" "" }}
{{- $isMaintenance := or $paused (.Values.maintenance | default dict).pods }}
{{- if and (ne $checksum (sha256sum $template)) (or $checksum (not $isMaintenance)) }}
{{- $pod := (fromJson $template).spec }}
{{- $node := first $pod.containers }}
{{- $oldPod := $installed.spec.template.spec }}
{{- $change := dict "new" (default dict $node.resources) "old" (default dict (first $oldPod.containers).resources) }}
{{- $resources := include "modmirror.checkResources" $change | fromJson }}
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
# Starts a temporary node with the image, settings and files of the new pods. It is not a Job, which would hide the reason
# if Kubernetes rejects the pod.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-check
  namespace: {{ quote .Release.Namespace }}
  {{- /* With an injected sidecar, the pod would never end. */}}
  {{- $noSidecar := dict "linkerd.io/inject" "disabled" "vault.hashicorp.com/agent-pre-populate-only" "true" }}
  labels: {{ set (include "modmirror.podLabels" . | fromYaml) "sidecar.istio.io/inject" "false" | toJson }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-1" # before members are removed
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    {{- merge $noSidecar .Values.podAnnotations | toYaml | nindent 4 }}
spec:
  {{- include "modmirror.pod" . | nindent 2 }}
  {{- with $pod.serviceAccountName }}
  {{- /* The chart creates its own account only after the hook. */}}
  {{- if or ($.Values.serviceAccount | default dict).name (lookup "v1" "ServiceAccount" $.Release.Namespace .) }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- end }}
  restartPolicy: Never
  activeDeadlineSeconds: 600 # a pod that waits for its image forever would block "kubectl drain"
  terminationGracePeriodSeconds: 0
  {{- $needsMore := without (values $resources.requests) "0m" }}
  {{- $stays := and (not $centre) (dig "status" "readyReplicas" 0 $installed) (deepEqual $pod.nodeSelector $oldPod.nodeSelector) }}
  {{- $hasClaim := false }}
  {{- range .Values.extraVolumes }}{{ $hasClaim = or $hasClaim .persistentVolumeClaim }}{{ end }}
  {{- if and (or $needsMore $hasClaim) $stays }}
  affinity:
    # On an idle worker, the additional resources could fit although the whole pod does not. A PVC may not attach there.
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- include "modmirror.nodeLabels" . | nindent 14 }}
  {{- else if .Values.spread.requireZones }}
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{matchExpressions: [{key: topology.kubernetes.io/zone, operator: Exists}]}]
  {{- end }}
  containers:
    - name: check
      {{- pick $node "image" "imagePullPolicy" "securityContext" "volumeMounts" | toYaml | nindent 6 }}
      resources: {{ toJson $resources }}
      args:
        - config
        - check
        - --changed
        {{- range rest $node.args }}
        - {{ eq . $centre | ternary (print "--edge=" .) . | replace "--token-file=" "--edge-token-file=" | quote }}
        {{- end }}
      env:
        - {name: MODMIRROR_TEST_START, value: "true"} # the image of an earlier release would reject the flag
        {{- range $node.env }}
        - {{ toJson . }}
        {{- end }}
  volumes:
    - {name: data, emptyDir: {}}
    - name: config
      secret: {secretName: {{ $name }}-check, defaultMode: 0440}
    {{- range $pod.volumes }}
    {{- if not (or (has .name (list "data" "config")) (and $.Values.backup.restore (eq .name "backup"))) }}
    {{- /* Kubernetes would wait for a missing Secret until Helm times out. */}}
    {{- if and .secret (not .secret.optional) (not (lookup "v1" "Secret" $.Release.Namespace .secret.secretName)) }}
    {{- include "modmirror.refuse" (printf "the new pods need the Secret %s, which does not exist. Create it, or correct the values" .secret.secretName) }}
    {{- end }}
    - {{ toJson . }}
    {{- end }}
    {{- end }}
{{- end }}
{{- end }}
