# promtool test rules alerts_test.yml
# Every alert fires for the cluster sheepdog-bad, and none for sheepdog-good.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="sheepdog-good"}', values: 1+0x90}
      - {series: 'up{job="sheepdog-bad"}', values: 0+0x90}
      - {series: 'sheepdog_node_serving{job="sheepdog-good"}', values: 1+0x90}
      - {series: 'sheepdog_node_serving{job="sheepdog-bad"}', values: 0+0x90}
      - {series: 'sheepdog_raft_voters{job="sheepdog-good"}', values: 5+0x90}
      - {series: 'sheepdog_raft_voters{job="sheepdog-bad"}', values: 5+0x90}
      - {series: 'sheepdog_raft_healthy_voters{job="sheepdog-good"}', values: 4+0x90}
      - {series: 'sheepdog_raft_healthy_voters{job="sheepdog-bad"}', values: 3+0x90}
      - {series: 'sheepdog_cluster_epoch{job="sheepdog-good"}', values: 3+0x90}
      - {series: 'sheepdog_cluster_epoch{job="sheepdog-bad"}', values: 3+1x90}
      - {series: 'sheepdog_damaged_objects{class="unreadable",job="sheepdog-good"}', values: 0+0x90}
      - {series: 'sheepdog_damaged_objects{class="unreadable",job="sheepdog-bad"}', values: 1+0x90}
      - {series: 'sheepdog_damaged_objects{class="degraded",job="sheepdog-good"}', values: 0+0x90}
      - {series: 'sheepdog_damaged_objects{class="degraded",job="sheepdog-bad"}', values: 9+0x90}
      - {series: 'sheepdog_cluster_undersized_vdis{job="sheepdog-good"}', values: 0+0x90}
      - {series: 'sheepdog_cluster_undersized_vdis{job="sheepdog-bad"}', values: 2+0x90}
      - {series: 'sheepdog_recovery_enabled{job="sheepdog-good"}', values: 1+0x90}
      - {series: 'sheepdog_recovery_enabled{job="sheepdog-bad"}', values: 0+0x90}
      - {series: 'sheepdog_scrub_unrepaired_objects{job="sheepdog-good"}', values: 0+0x90}
      - {series: 'sheepdog_scrub_unrepaired_objects{job="sheepdog-bad"}', values: 1+0x90}
      - {series: 'sheepdog_store_disk_failed{job="sheepdog-good"}', values: 0+0x90}
      - {series: 'sheepdog_store_disk_failed{job="sheepdog-bad"}', values: 1+0x90}
      - {series: 'sheepdog_store_size_bytes{job="sheepdog-good"}', values: 100+0x90}
      - {series: 'sheepdog_store_size_bytes{job="sheepdog-bad"}', values: 100+0x90}
      - {series: 'sheepdog_store_free_bytes{job="sheepdog-good"}', values: 16+0x90}
      - {series: 'sheepdog_store_free_bytes{job="sheepdog-bad"}', values: 4+0x90}
      - {series: 'sheepdog_store_near_full_bytes{job="sheepdog-good"}', values: 5+0x90}
      - {series: 'sheepdog_store_near_full_bytes{job="sheepdog-bad"}', values: 5+0x90}
      - {series: 'sheepdog_slow_request_age_seconds{job="sheepdog-good"}', values: 2+0x90}
      - {series: 'sheepdog_slow_request_age_seconds{job="sheepdog-bad"}', values: 60+0x90}
      - {series: 'sheepdog_client_errors_total{op="write",job="sheepdog-good"}', values: 7+0x90}
      - {series: 'sheepdog_client_errors_total{op="write",job="sheepdog-bad"}', values: 7+1x90}
      - {series: 'sheepdog_store_disk_slow{job="sheepdog-good"}', values: 0+0x90}
      - {series: 'sheepdog_store_disk_slow{job="sheepdog-bad"}', values: 1+0x90}
      - {series: 'sheepdog_cache_failed{job="sheepdog-good"}', values: 0+0x90}
      - {series: 'sheepdog_cache_failed{job="sheepdog-bad"}', values: 0+0x90}
      - {series: 'sheepdog_cache_dirty_age_seconds{job="sheepdog-good"}', values: 5+0x90}
      - {series: 'sheepdog_cache_dirty_age_seconds{job="sheepdog-bad"}', values: 900+0x90}
      - {series: 'sheepdog_refused_connections{door="nbd",source="10.0.0.9",job="sheepdog-bad"}', values: 1+1x90}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="SheepdogNodeDown",job="sheepdog-bad"}', value: 1}
          - {labels: '{alertname="SheepdogNodeNotServing",job="sheepdog-bad"}', value: 1}
          - {labels: '{alertname="SheepdogQuorumAtRisk",job="sheepdog-bad"}', value: 1}
          - {labels: '{alertname="SheepdogMembershipFlaps",job="sheepdog-bad"}', value: 1}
          - {labels: '{alertname="SheepdogObjectsUnreadable",job="sheepdog-bad"}', value: 1}
          - {labels: '{alertname="SheepdogCopiesMissing",job="sheepdog-bad"}', value: 1}
          - {labels: '{alertname="SheepdogTooFewZones",job="sheepdog-bad"}', value: 1}
          - {labels: '{alertname="SheepdogRecoveryOff",job="sheepdog-bad"}', value: 1}
          - {labels: '{alertname="SheepdogCopiesDiffer",job="sheepdog-bad"}', value: 1}
          - {labels: '{alertname="SheepdogDiskFailed",job="sheepdog-bad"}', value: 1}
          - {labels: '{alertname="SheepdogStoreFillsUp",job="sheepdog-bad"}', value: 1}
          - {labels: '{alertname="SheepdogStoreFull",job="sheepdog-bad"}', value: 1}
          - {labels: '{alertname="SheepdogRequestsStuck",job="sheepdog-bad"}', value: 1}
          - {labels: '{alertname="SheepdogClientErrors",job="sheepdog-bad"}', value: 1}
          - {labels: '{alertname="SheepdogClientsRefused",job="sheepdog-bad"}', value: 1}
          - {labels: '{alertname="SheepdogSlowDisk",job="sheepdog-bad"}', value: 1}
          - {labels: '{alertname="SheepdogCacheStuck",job="sheepdog-bad"}', value: 1}
