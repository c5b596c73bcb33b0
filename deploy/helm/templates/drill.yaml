{{- $sources := include "modmirror.drillSources" . | fromYaml }}
{{- if $sources }}
{{- $drill := .Values.drill }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "modmirror.name" . }}-drill
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "modmirror.labels" . | nindent 4 }}
spec:
  schedule: {{ quote $drill.schedule }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 1
      activeDeadlineSeconds: 72000 # a stuck drill would keep the claim from the next backup
      ttlSecondsAfterFinished: 259200 # the temporary volume exists as long as the pod and its log
      template:
        metadata:
          labels: {{- include "modmirror.podLabels" . | nindent 12 }}
        spec:
          {{- include "modmirror.pod" . | nindent 10 }}
          {{- with include "modmirror.serviceAccount" . }}
          serviceAccountName: {{ quote . }}
          {{- end }}
          restartPolicy: Never # with OnFailure, a failed job deletes its pod, and so the report
          containers:
            {{- range $container, $source := $sources }}
            {{- $decrypts := and (eq $container "backup") $drill.identitySecret }}
            - name: {{ $container }}
              {{- include "modmirror.container" $ | nindent 14 }}
              args:
                - restore
                - {{ quote $source }}
                - --check
                - --config=/config/modmirror.yaml
                - --temp-dir=/scratch
                - --peer={{ include "modmirror.anyNode" $ }}
                - --cluster-token-file=/token/cluster-token
                {{- if $decrypts }}
                - --identity=/key/identity
                {{- end }}
                {{- range $drill.args }}
                - {{ quote . }}
                {{- end }}
              {{- with $.Values.env }}
              env:
                {{- range . }}
                - {{ toJson . }}
                {{- end }}
              {{- end }}
              volumeMounts:
                {{- include "modmirror.configMounts" $ | nindent 16 }}
                - {name: scratch, mountPath: /scratch}
                {{- if eq $container "backup" }}
                - {name: backup, mountPath: /backup, readOnly: true}
                {{- end }}
                {{- if $decrypts }}
                - {name: key, mountPath: /key, readOnly: true}
                {{- end }}
            {{- end }}
          volumes:
            {{- include "modmirror.configVolumes" . | nindent 12 }}
            # A full restore could fill the worker's disk or the backup's claim.
            - name: scratch
              ephemeral:
                volumeClaimTemplate:
                  spec:
                    accessModes: [ReadWriteOnce]
                    {{- with .Values.storage.className }}
                    storageClassName: {{ quote . }}
                    {{- end }}
                    resources: {requests: {storage: {{ $drill.size | default .Values.storage.size }}}}
            {{- if $sources.backup }}
            - name: backup
              persistentVolumeClaim: {claimName: {{ quote .Values.backup.claim }}}
            {{- with $drill.identitySecret }}
            - name: key
              secret: {secretName: {{ quote . }}, defaultMode: 0440}
            {{- end }}
            {{- end }}
{{- end }}
