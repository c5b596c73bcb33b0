{{/* A group of alerts for the CronJob of .task, indented to follow the groups of modmirror.rules.yml.
They compare runs with the schedule, so they need no threshold that depends on it. */}}
{{- define "modmirror.jobAlerts" }}
{{- $cronJob := printf "%s-%s" (include "modmirror.name" .root) .task }}
{{- $of := printf "{namespace=%q,cronjob=%q}" .root.Release.Namespace $cronJob }}
{{- /* Before the first success, its time has no series. */}}
{{- $noSuccess := printf "(kube_cronjob_status_last_schedule_time%[1]s unless kube_cronjob_status_last_successful_time%[1]s >= kube_cronjob_status_last_schedule_time%[1]s)" $of }}
  - name: modmirror-{{ .task }}-job
    rules:
      - alert: Modmirror{{ title .task }}Failed
        expr: max by (namespace, cronjob) ({{ $noSuccess }} and kube_cronjob_status_active{{ $of }} == 0)
        for: 15m
        labels: {severity: warning, job: {{ quote .root.Values.monitoring.job }}}
        annotations:
          summary: The last run of the CronJob {{ $cronJob }} failed
          runbook_url: docs/kubernetes.md#a-backup-or-drill-fails
      - alert: Modmirror{{ title .task }}Overdue
        expr: >-
          max by (namespace, cronjob) ({{ $noSuccess }}
          or kube_cronjob_next_schedule_time{{ $of }} < time()
          or kube_cronjob_spec_suspend{{ $of }} == 1
          or absent(kube_cronjob_status_active{{ $of }}))
        for: 24h
        labels: {severity: warning, job: {{ quote .root.Values.monitoring.job }}}
        annotations:
          summary: The CronJob {{ $cronJob }} is a day overdue, is suspended, or is unknown to kube-state-metrics
          runbook_url: docs/kubernetes.md#a-backup-or-drill-fails
{{- end }}
