{{- $name := include "modmirror.name" . }}
{{- $installed := include "modmirror.installedReplicas" . | int }}
{{- $replicas := int .Values.replicas }}
{{- range untilStep $installed $replicas 1 }}
{{- $claim := printf "data-%s-%d" $name . }}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim }}
{{- include "modmirror.forbid" (printf "%[1]s is left from a larger cluster. If cluster status still lists %[2]s-%[3]d, KEEP it, because the quorum may need it, and run: kubectl -n %[4]s annotate --overwrite statefulset %[2]s modmirror/members=%[5]d. If that member was removed, it cannot rejoin; run: kubectl -n %[4]s delete pvc %[1]s" $claim $name . $.Release.Namespace $replicas) }}
{{- end }}
{{- end }}
{{- if lt $replicas $installed }}
# Removes members while their pods still vote. No other hook needs a quorum, so that an upgrade can repair a cluster.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-shrink
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0 # the command retries
  activeDeadlineSeconds: 280 # it must not remove members after Helm has given up, by default after 5m
  template:
    metadata:
      labels: {{- include "modmirror.podLabels" . | nindent 8 }}
    spec:
      {{- include "modmirror.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: shrink
          {{- include "modmirror.container" . | nindent 10 }}
          args:
            - cluster
            - shrink
            - {{ $name }}
            - {{ quote $replicas }}
            - --yes
            - --peer={{ $name }}-0.{{ include "modmirror.peers" . }} # the first pod always stays
            - --cluster-token-file=/token/cluster-token
      {{- if .Chart.IsRoot }}
          volumeMounts: {{- include "modmirror.mounts" . | nindent 12 }}
      volumes: {{- include "modmirror.volumes" . | nindent 8 }}
      {{- else }}
          volumeMounts: [{name: tmp, mountPath: /tmp}, {name: token, mountPath: /token, readOnly: true}]
      volumes: # those of the running pods, because a parent chart creates its new objects only after the hook
        {{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec.template.spec.volumes }}
        {{- if has .name (list "tmp" "token") }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
      {{- end }}
{{- end }}
