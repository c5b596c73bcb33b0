{{- $name := include "modmirror.name" . }}
{{- $maintenance := .Values.maintenance | default dict }}
{{- $pods := $maintenance.pods | default list }}
{{- if include "modmirror.centre" . }}
{{- if or $pods $maintenance.restoreTo }}{{ fail "an edge has no data of its own; remove the values below maintenance, and delete a damaged pod" }}{{ end }}
{{- else }}
{{- $all := list }}
{{- range until (int .Values.replicas) }}{{ $all = append $all (printf "%s-%d" $name .) }}{{ end }}
{{- range $pods }}
{{- if not (has . $all) }}{{ fail (printf "maintenance.pods has %q, but the pods are %s; for none, use --set-json 'maintenance.pods=[]'" . (join ", " $all)) }}{{ end }}
{{- end }}
# A pod reads this when it starts. In the pod template, a change would restart the healthy nodes too, and that
# rolling update would stall at the first pod that is not ready.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-maintenance
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
  annotations: {{- include "modmirror.backupHistory" . | nindent 4 }}
data:
  MAINTENANCE_PODS: {{ join " " $pods | quote }}
{{- with $pod := $maintenance.restoreTo }}
{{- if not (has $pod $pods) }}{{ fail (printf "maintenance.restoreTo is %s, which is not in maintenance.pods; add it there, or use --set maintenance.restoreTo=" $pod) }}{{ end }}
---
# The nodes cannot mount the backup's claim, because it may attach to only one worker.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $pod }}-restore
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "modmirror.podLabels" $ | nindent 4 }}
spec:
  {{- include "modmirror.pod" $ | nindent 2 }}
  {{- with include "modmirror.serviceAccount" $ }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  affinity:
    podAffinity: # only pods on the same worker can share a ReadWriteOnce volume
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {statefulset.kubernetes.io/pod-name: {{ $pod }}}
  containers:
    - name: maintenance
      {{- include "modmirror.container" $ | nindent 6 }}
      args: [pause]
      env:
        - {name: MAINTENANCE_PODS, value: {{ $pod }}-restore}
        {{- include "modmirror.maintenanceEnv" $ | nindent 8 }}
      volumeMounts:
        {{- include "modmirror.configMounts" $ | nindent 8 }}
        - {name: data, mountPath: /data}
        - {name: backup, mountPath: /backup}
  volumes:
    {{- include "modmirror.configVolumes" $ | nindent 4 }}
    - name: data
      persistentVolumeClaim: {claimName: data-{{ $pod }}}
    - name: backup
      persistentVolumeClaim: {claimName: {{ required "maintenance.restoreTo needs backup.claim" $.Values.backup.claim | quote }}}
{{- end }}
{{- end }}
