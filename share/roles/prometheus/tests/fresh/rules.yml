# Tests for promtool. In each, exactly one of the series causes the alert.
rule_files: [/tmp/site.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'up{host="a"}', values: 0x200 }
      - { series: 'up{host="b"}', values: 1x200 }
      - { series: 'up{host="c"}', values: 1x178 0 0 }
    promql_expr_test:
      - expr: ALERTS{alertname="TargetDown",alertstate="firing"}
        eval_time: 3h
        exp_samples: [{ labels: 'ALERTS{alertname="TargetDown",alertstate="firing",host="a"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'dsau_service_active{host="a",unit="a"}', values: 0x200 }
      - { series: 'dsau_service_active{unit="a"}', values: 0x200 }
      - { series: 'dsau_service_active{host="a",unit="b"}', values: 1x200 }
    promql_expr_test:
      - expr: ALERTS{alertname="ServiceDown",alertstate="firing"}
        eval_time: 3h
        exp_samples: [{ labels: 'ALERTS{alertname="ServiceDown",alertstate="firing",host="a",unit="a"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'node_filesystem_avail_bytes{device="a"}', values: 5x200 }
      - { series: 'node_filesystem_size_bytes{device="a"}', values: 100x200 }
      - { series: 'node_filesystem_readonly{device="a"}', values: 0x200 }
      - { series: 'node_filesystem_avail_bytes{device="b"}', values: 20x200 }
      - { series: 'node_filesystem_size_bytes{device="b"}', values: 100x200 }
      - { series: 'node_filesystem_readonly{device="b"}', values: 0x200 }
      - { series: 'node_filesystem_avail_bytes{device="c"}', values: 0x200 }
      - { series: 'node_filesystem_size_bytes{device="c"}', values: 100x200 }
      - { series: 'node_filesystem_readonly{device="c"}', values: 1x200 }
    promql_expr_test:
      - expr: ALERTS{alertname="DiskFull",alertstate="firing"}
        eval_time: 3h
        exp_samples: [{ labels: 'ALERTS{alertname="DiskFull",alertstate="firing",device="a"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'node_filesystem_files_free{device="a"}', values: 5x200 }
      - { series: 'node_filesystem_files{device="a"}', values: 100x200 }
      - { series: 'node_filesystem_readonly{device="a"}', values: 0x200 }
      - { series: 'node_filesystem_files_free{device="b"}', values: 0x200 }
      - { series: 'node_filesystem_files{device="b"}', values: 0x200 }
      - { series: 'node_filesystem_readonly{device="b"}', values: 0x200 }
    promql_expr_test:
      - expr: ALERTS{alertname="InodesFull",alertstate="firing"}
        eval_time: 3h
        exp_samples: [{ labels: 'ALERTS{alertname="InodesFull",alertstate="firing",device="a"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'node_vmstat_oom_kill{host="a"}', values: 0x175 1x10 }
      - { series: 'node_vmstat_oom_kill{host="b"}', values: 3x200 }
    promql_expr_test:
      - expr: ALERTS{alertname="OutOfMemory",alertstate="firing"}
        eval_time: 3h
        exp_samples: [{ labels: 'ALERTS{alertname="OutOfMemory",alertstate="firing",host="a"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'node_md_disks_required{device="a"}', values: 2x200 }
      - { series: 'node_md_disks{device="a",state="active"}', values: 1x200 }
      - { series: 'node_md_disks_required{device="b"}', values: 2x200 }
      - { series: 'node_md_disks{device="b",state="active"}', values: 2x200 }
    promql_expr_test:
      - expr: ALERTS{alertname="RaidDegraded",alertstate="firing"}
        eval_time: 3h
        exp_samples: [{ labels: 'ALERTS{alertname="RaidDegraded",alertstate="firing",device="a"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'dsau_certificate_end_timestamp_seconds{path="a"}', values: 1000000x200 }
      - { series: 'dsau_certificate_end_timestamp_seconds{path="b"}', values: 2000000x200 }
    promql_expr_test:
      - expr: ALERTS{alertname="CertificateEnds",alertstate="firing"}
        eval_time: 3h
        exp_samples: [{ labels: 'ALERTS{alertname="CertificateEnds",alertstate="firing",path="a"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'dsau_backup_failed{host="a"}', values: 1x200 }
      - { series: 'dsau_backup_failed{host="b"}', values: 0x200 }
    promql_expr_test:
      - expr: ALERTS{alertname="BackupFailed",alertstate="firing"}
        eval_time: 3h
        exp_samples: [{ labels: 'ALERTS{alertname="BackupFailed",alertstate="firing",host="a"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'dsau_backup_timestamp_seconds{host="a"}', values: -200000x200 }
      - { series: 'dsau_backup_timestamp_seconds{host="b"}', values: -90000x200 }
    promql_expr_test:
      - expr: ALERTS{alertname="BackupOld",alertstate="firing"}
        eval_time: 3h
        exp_samples: [{ labels: 'ALERTS{alertname="BackupOld",alertstate="firing",host="a"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'dsau_host_in_sync{host="a"}', values: 0x200 }
      - { series: 'dsau_host_in_sync{host="b"}', values: 0x200 }
      - { series: 'dsau_host_paused{host="b"}', values: 1x200 }
      - { series: 'dsau_host_in_sync{host="c"}', values: 1x150 0x50 }
    promql_expr_test:
      - expr: ALERTS{alertname="HostNotInSync",alertstate="firing"}
        eval_time: 3h
        exp_samples: [{ labels: 'ALERTS{alertname="HostNotInSync",alertstate="firing",host="a"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'dsau_host_paused{host="a"}', values: 1x1600 }
      - { series: 'dsau_host_paused{host="b"}', values: 0x1000 1x600 }
    promql_expr_test:
      - expr: ALERTS{alertname="HostPaused",alertstate="firing"}
        eval_time: 25h
        exp_samples: [{ labels: 'ALERTS{alertname="HostPaused",alertstate="firing",host="a"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'dsau_unfinished_rollout_revision{state="stopped"}', values: 7x200 }
      - { series: 'dsau_unfinished_rollout_revision{state="running"}', values: 8x200 }
    promql_expr_test:
      - expr: ALERTS{alertname="RolloutUnfinished",alertstate="firing"}
        eval_time: 3h
        exp_samples: [{ labels: 'ALERTS{alertname="RolloutUnfinished",alertstate="firing",state="stopped"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'dsau_host_logs_collected{host="a"}', values: 0x200 }
      - { series: 'dsau_host_logs_collected{host="b"}', values: 1x200 }
    promql_expr_test:
      - expr: ALERTS{alertname="LogsNotCollected",alertstate="firing"}
        eval_time: 3h
        exp_samples: [{ labels: 'ALERTS{alertname="LogsNotCollected",alertstate="firing",host="a"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'dsau_cluster_up{cluster="a",host="a1"}', values: 0x200 }
      - { series: 'dsau_cluster_up{cluster="b",host="b1"}', values: 0x200 }
      - { series: 'dsau_cluster_up{cluster="b",host="b2"}', values: 1x200 }
    promql_expr_test:
      - expr: ALERTS{alertname="ClusterDown",alertstate="firing"}
        eval_time: 3h
        exp_samples: [{ labels: 'ALERTS{alertname="ClusterDown",alertstate="firing",cluster="a"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'dsau_cluster_ok{cluster="a",host="a1"}', values: 0x200 }
      - { series: 'dsau_cluster_ok{cluster="a",host="a2"}', values: 0x200 }
      - { series: 'dsau_cluster_ok{cluster="b"}', values: 1x200 }
      - { series: 'dsau_cluster_ok{cluster="c"}', values: 0x200 }
      - { series: 'dsau_cluster_up{cluster="c"}', values: 0x200 }
    promql_expr_test:
      - expr: ALERTS{alertname="ClusterDegraded",alertstate="firing"}
        eval_time: 3h
        exp_samples: [{ labels: 'ALERTS{alertname="ClusterDegraded",alertstate="firing",cluster="a"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'up{job="node",instance="a"}', values: 1x200 }
      - { series: 'dsau_metrics_timestamp_seconds{instance="a"}', values: 0x200 }
      - { series: 'up{job="node",instance="b"}', values: 1x200 }
      - { series: 'dsau_metrics_timestamp_seconds{instance="b"}', values: 0+60x200 }
    promql_expr_test:
      - expr: ALERTS{alertname="SiteMetricsMissing",alertstate="firing"}
        eval_time: 3h
        exp_samples: [{ labels: 'ALERTS{alertname="SiteMetricsMissing",alertstate="firing",instance="a",job="node"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'dsau_metrics_ok{part="a"}', values: 0x200 }
      - { series: 'dsau_metrics_ok{part="b"}', values: 1x200 }
    promql_expr_test:
      - expr: ALERTS{alertname="SiteMetricsFailed",alertstate="firing"}
        eval_time: 3h
        exp_samples: [{ labels: 'ALERTS{alertname="SiteMetricsFailed",alertstate="firing",part="a"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'dsau_hosts{state="a"}', values: 1x60 }
    promql_expr_test:
      - expr: ALERTS{alertname="FleetNotWatched",alertstate="firing"}
        eval_time: 3h
        exp_samples: [{ labels: 'ALERTS{alertname="FleetNotWatched",alertstate="firing"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'alertmanager_notifications_failed_total{integration="a"}', values: 0+1x200 }
      - { series: 'alertmanager_notifications_failed_total{integration="b"}', values: 2x200 }
    promql_expr_test:
      - expr: ALERTS{alertname="NotificationsFail",alertstate="firing"}
        eval_time: 3h
        exp_samples: [{ labels: 'ALERTS{alertname="NotificationsFail",alertstate="firing",integration="a"}', value: 1 }]
