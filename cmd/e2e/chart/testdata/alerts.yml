# Cases for promtool. The test replaces JOB by the labels of a CronJob, and TASK by Backup or Drill.
rule_files: [rules.json]
evaluation_interval: 5m
tests:
  - name: the first run is not due yet
    interval: 5m
    input_series:
      - {series: 'kube_cronjob_status_active{JOB}', values: '0x310'}
      - {series: 'kube_cronjob_next_schedule_time{JOB}', values: '600000x310'}
      - {series: 'kube_cronjob_spec_suspend{JOB}', values: '0x310'}
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing",job="staging"})
        eval_time: 25h
        exp_samples: []
  - name: a run succeeds after two hours
    interval: 5m
    input_series:
      - {series: 'kube_cronjob_status_active{JOB}', values: '1x23 0x286'}
      - {series: 'kube_cronjob_status_last_schedule_time{JOB}', values: '60x310'}
      - {series: 'kube_cronjob_status_last_successful_time{JOB}', values: '1x23 7200x286'}
    promql_expr_test:
      - expr: *firing
        eval_time: 1h
        exp_samples: []
      - expr: *firing
        eval_time: 25h
        exp_samples: []
  - name: the first run fails
    interval: 5m
    input_series:
      - {series: 'kube_cronjob_status_active{JOB}', values: '0x310'}
      - {series: 'kube_cronjob_status_last_schedule_time{JOB}', values: '60x310'}
    promql_expr_test:
      - expr: *firing
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="ModmirrorTASKFailed"}', value: 1}
      - expr: *firing
        eval_time: 25h
        exp_samples:
          - {labels: '{alertname="ModmirrorTASKFailed"}', value: 1}
          - {labels: '{alertname="ModmirrorTASKOverdue"}', value: 1}
  - name: a later run fails, and a manual one succeeds
    interval: 5m
    input_series:
      - {series: 'kube_cronjob_status_active{JOB}', values: '0x310'}
      - {series: 'kube_cronjob_status_last_schedule_time{JOB}', values: '60x310'}
      - {series: 'kube_cronjob_status_last_successful_time{JOB}', values: '1x23 7200x286'}
    promql_expr_test:
      - expr: *firing
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="ModmirrorTASKFailed"}', value: 1}
      - expr: *firing
        eval_time: 3h
        exp_samples: []
  - name: runs never finish
    interval: 5m
    input_series:
      - {series: 'kube_cronjob_status_active{JOB}', values: '1x310'}
      - {series: 'kube_cronjob_status_last_schedule_time{JOB}', values: '60x287 86400x22'}
      - {series: 'kube_cronjob_status_last_successful_time{JOB}', values: '1x310'}
    promql_expr_test:
      - expr: *firing
        eval_time: 23h
        exp_samples: []
      - expr: *firing
        eval_time: 25h
        exp_samples:
          - {labels: '{alertname="ModmirrorTASKOverdue"}', value: 1}
  - name: no run starts
    interval: 5m
    input_series:
      - {series: 'kube_cronjob_status_active{JOB}', values: '0x310'}
      - {series: 'kube_cronjob_next_schedule_time{JOB}', values: '60x310'}
    promql_expr_test:
      - expr: *firing
        eval_time: 25h
        exp_samples:
          - {labels: '{alertname="ModmirrorTASKOverdue"}', value: 1}
  - name: the CronJob is suspended
    interval: 5m
    input_series:
      - {series: 'kube_cronjob_status_active{JOB}', values: '0x310'}
      - {series: 'kube_cronjob_spec_suspend{JOB}', values: '1x310'}
    promql_expr_test:
      - expr: *firing
        eval_time: 25h
        exp_samples:
          - {labels: '{alertname="ModmirrorTASKOverdue"}', value: 1}
  - name: kube-state-metrics is missing
    interval: 5m
    promql_expr_test:
      - expr: *firing
        eval_time: 25h
        exp_samples:
          - {labels: '{alertname="ModmirrorTASKOverdue"}', value: 1}
