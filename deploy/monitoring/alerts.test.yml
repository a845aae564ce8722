# Tests of alerts.yml: `promtool test rules alerts.test.yml`. A series has one value a minute.
# Each test lists all alerts that have fired at any moment, so it also shows that the others stay silent.
rule_files:
  - alerts.yml
evaluation_interval: 1m

tests:
  - name: an idle cluster
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_nodes_down{job="clinch", cluster="shop", instance="a"}', values: 0x30}
      - {series: 'clinch_shards_without_owner{job="clinch", cluster="shop", instance="a"}', values: 0x30}
      - {series: 'clinch_shards{job="clinch", cluster="shop", instance="a"}', values: 3x30}
      - {series: 'clinch_shard_owner_changes_total{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="a", class="2xx"}', values: 0+4x30}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="a", class="5xx"}', values: 0x30}
      - {series: 'clinch_gateway_requests_shed_total{job="clinch", cluster="shop", instance="a"}', values: 0x30}
      - {series: 'clinch_gateway_connections_refused_total{job="clinch", cluster="shop", instance="a"}', values: 0x30}
      - {series: 'clinch_storage_log_sync_duration_seconds_bucket{job="clinch", cluster="shop", instance="a", le="0.25"}', values: 0+0x30}
      - {series: 'clinch_storage_log_sync_duration_seconds_bucket{job="clinch", cluster="shop", instance="a", le="0.5"}', values: 0+0x30}
      - {series: 'clinch_storage_log_sync_duration_seconds_bucket{job="clinch", cluster="shop", instance="a", le="+Inf"}', values: 0+0x30}
    promql_expr_test:
      - expr: &fired group by (alertname, instance) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 30m
        exp_samples: []

  - name: a loaded cluster with a few errors, refusals and slow syncs
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="a", class="2xx"}', values: 0+60000x30}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="a", class="4xx"}', values: 0+20000x30}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="a", class="5xx"}', values: 0+600x30}
      - {series: 'clinch_gateway_requests_shed_total{job="clinch", cluster="shop", instance="a"}', values: 0+600x30}
      - {series: 'clinch_gateway_connections_refused_total{job="clinch", cluster="shop", instance="a"}', values: 0x30}
      - {series: 'clinch_copy_age_seconds{job="clinch", cluster="shop", instance="a"}', values: 0.5x30}
      - {series: 'clinch_storage_log_sync_duration_seconds_bucket{job="clinch", cluster="shop", instance="a", le="0.25"}', values: 0+95x30}
      - {series: 'clinch_storage_log_sync_duration_seconds_bucket{job="clinch", cluster="shop", instance="a", le="0.5"}', values: 0+100x30}
      - {series: 'clinch_storage_log_sync_duration_seconds_bucket{job="clinch", cluster="shop", instance="a", le="+Inf"}', values: 0+100x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: []

  - name: a rolling restart in which one node is always away, for 12 minutes
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x2 0 0 0 1 1x23}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x2 stale _ _ 0 1x23}
      - {series: 'clinch_shards_without_owner{job="clinch", cluster="shop", instance="a"}', values: 0x2 stale _ _ 3 0x23}
      - {series: 'clinch_shard_owner_changes_total{job="clinch", cluster="shop", instance="a"}', values: 2x2 stale _ _ 0 2x23}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="a", class="2xx"}', values: 900+60x2 stale _ _ 0+60x24}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="a", class="5xx"}', values: 0x2 stale _ _ 60 120x23}
      - {series: 'up{job="clinch", cluster="shop", instance="b"}', values: 1x6 0 0 0 1 1x19}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="b"}', values: 1x6 stale _ _ 0 1x19}
      - {series: 'clinch_shards_without_owner{job="clinch", cluster="shop", instance="b"}', values: 0x6 stale _ _ 3 0x19}
      - {series: 'clinch_shard_owner_changes_total{job="clinch", cluster="shop", instance="b"}', values: 2x6 stale _ _ 0 2x19}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="b", class="2xx"}', values: 900+60x6 stale _ _ 0+60x20}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="b", class="5xx"}', values: 0x6 stale _ _ 60 120x19}
      - {series: 'up{job="clinch", cluster="shop", instance="c"}', values: 1x10 0 0 0 1 1x15}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="c"}', values: 1x10 stale _ _ 0 1x15}
      - {series: 'clinch_shards_without_owner{job="clinch", cluster="shop", instance="c"}', values: 0x10 stale _ _ 3 0x15}
      - {series: 'clinch_shard_owner_changes_total{job="clinch", cluster="shop", instance="c"}', values: 2x10 stale _ _ 0 2x15}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="c", class="2xx"}', values: 900+60x10 stale _ _ 0+60x16}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="c", class="5xx"}', values: 0x10 stale _ _ 60 120x15}
      - {series: 'clinch_shards{job="clinch", cluster="shop", instance="a"}', values: 3x30}
      - {series: 'clinch_nodes_down{job="clinch", cluster="shop", instance="a"}', values: 0x2 stale _ _ 0 1x7 0x15}
      - {series: 'clinch_nodes_down{job="clinch", cluster="shop", instance="c"}', values: 0x2 1x7 stale _ _ 0x16}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: []

  - name: one node of three is dead
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'up{job="clinch", cluster="shop", instance="b"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="b"}', values: 1x30}
      - {series: 'up{job="clinch", cluster="shop", instance="c"}', values: 1 0x29}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="c"}', values: 1 stale}
      - {series: 'clinch_nodes_down{job="clinch", cluster="shop", instance="a"}', values: 0 1x29}
      - {series: 'clinch_shards_without_owner{job="clinch", cluster="shop", instance="a"}', values: 0 1 0x28}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchNodeDown", instance="c"}', value: 1}
    alert_rule_test:
      - alertname: ClinchNodeDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: {cluster: shop, instance: c, severity: warning}
            exp_annotations:
              summary: "c does not answer Prometheus."
              runbook: docs/guide/runbook.md#clinchnodedown

  - name: two nodes of three are dead
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'up{job="clinch", cluster="shop", instance="b"}', values: 1 0x29}
      - {series: 'up{job="clinch", cluster="shop", instance="c"}', values: 1 0x29}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1 0x29}
      - {series: 'clinch_shards_without_owner{job="clinch", cluster="shop", instance="a"}', values: 0 3x29}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchClusterDown"}', value: 1}
          - {labels: '{alertname="ClinchNodeDown", instance="b"}', value: 1}
          - {labels: '{alertname="ClinchNodeDown", instance="c"}', value: 1}
          - {labels: '{alertname="ClinchNodeNotReady", instance="a"}', value: 1}
    alert_rule_test:
      - alertname: ClinchClusterDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: {cluster: shop, severity: critical}
            exp_annotations:
              summary: "No node of the cluster is ready, or Prometheus reaches none."
              runbook: docs/guide/runbook.md#clinchclusterdown

  - name: all nodes are dead
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1 0x29}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1 stale}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchClusterDown"}', value: 1}
          - {labels: '{alertname="ClinchNodeDown", instance="a"}', value: 1}

  - name: Prometheus has no targets
    interval: 1m
    input_series: []
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchClusterDown"}', value: 1}

  - name: some shards are lost
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_shards_without_owner{job="clinch", cluster="shop", instance="a"}', values: 0 2x29}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchShardsUnavailable"}', value: 1}
    alert_rule_test:
      - alertname: ClinchShardsUnavailable
        eval_time: 2m
        exp_alerts:
          - exp_labels: {cluster: shop, severity: critical}
            exp_annotations:
              summary: "Shards without an owner: 2. Their actors are not served."
              runbook: docs/guide/runbook.md#clinchshardsunavailable

  - name: a node is cut off, and answers its probes with 503
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_nodes_down{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_shards_without_owner{job="clinch", cluster="shop", instance="a"}', values: 0x30}
      - {series: 'up{job="clinch", cluster="shop", instance="b"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="b"}', values: 0x30}
      - {series: 'clinch_replicas{job="clinch", cluster="shop", instance="b"}', values: 3x30}
      - {series: 'clinch_nodes_down{job="clinch", cluster="shop", instance="b"}', values: 2x30}
      - {series: 'clinch_shards_without_owner{job="clinch", cluster="shop", instance="b"}', values: 3x30}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="b", class="5xx"}', values: 0+60x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchNodeNotReady", instance="b"}', value: 1}

  - name: a node waits to join, and exports no readiness
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_nodes_down{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'up{job="clinch", cluster="shop", instance="b"}', values: 1x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchNodeNotReady", instance="b"}', value: 1}

  - name: a node is drained in 18 minutes
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'up{job="clinch", cluster="shop", instance="b"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="b"}', values: 1 0x29}
      - {series: 'clinch_replicas{job="clinch", cluster="shop", instance="b"}', values: 3x5 2x5 1x5 0x12}
      - {series: 'clinch_shards_without_owner{job="clinch", cluster="shop", instance="b"}', values: 0x30}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="b", class="5xx"}', values: 0+60x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: []

  - name: a drain makes no progress
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'up{job="clinch", cluster="shop", instance="b"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="b"}', values: 1 0x29}
      - {series: 'clinch_replicas{job="clinch", cluster="shop", instance="b"}', values: 3 2x29}
      - {series: 'clinch_shards_without_owner{job="clinch", cluster="shop", instance="b"}', values: 0x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchNodeNotReady", instance="b"}', value: 1}

  - name: a member that Prometheus does not know is dead
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_nodes_down{job="clinch", cluster="shop", instance="a"}', values: 1x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchMemberMissing"}', value: 1}

  - name: a tenth of the requests fail
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="a", class="2xx"}', values: 0+540x30}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="a", class="5xx"}', values: 0+60x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchRequestsFail"}', value: 1}
    alert_rule_test:
      - alertname: ClinchRequestsFail
        eval_time: 10m
        exp_alerts:
          - exp_labels: {cluster: shop, severity: critical}
            exp_annotations:
              summary: "10% of the HTTP requests fail with 5xx."
              runbook: docs/guide/runbook.md#clinchrequestsfail

  - name: requests fail for one minute
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="a", class="2xx"}', values: 0+540x30}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="a", class="5xx"}', values: 0x9 5000x20}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: []

  - name: one request a minute fails on an idle cluster
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="a", class="2xx"}', values: 0+4x30}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="a", class="5xx"}', values: 0+1x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: []

  - name: a node restarts every three minutes
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="a", class="2xx"}', values: 0+4x2 0+4x2 0+4x2 0+4x2 0+4x2 0+4x2 0+4x12}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchNodeRestarts", instance="a"}', value: 1}

  - name: a node ends right after each start
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'up{job="clinch", cluster="shop", instance="b"}', values: 1 0 1 0 1 0 1 0 1 0 1 0 1x18}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="b"}', values: _x12 1x18}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchNodeRestarts", instance="b"}', value: 1}

  - name: a node gets three deployments in ten minutes
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1 0 1x2 0 1x2 0 1x20}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="a", class="2xx"}', values: 90x1 0+4x3 0+4x3 0+4x20}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: []

  - name: elections do not end
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_shards{job="clinch", cluster="shop", instance="a"}', values: 3x30}
      - {series: 'clinch_shard_owner_changes_total{job="clinch", cluster="shop", instance="a"}', values: 0+3x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchOwnersUnstable"}', value: 1}
    alert_rule_test:
      - alertname: ClinchOwnersUnstable
        eval_time: 30m
        exp_alerts:
          - exp_labels: {cluster: shop, severity: warning}
            exp_annotations:
              summary: "Shards change their owner 10 times in 10 minutes, on average."
              runbook: docs/guide/runbook.md#clinchownersunstable

  - name: one burst of elections
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_shards{job="clinch", cluster="shop", instance="a"}', values: 3x30}
      - {series: 'clinch_shard_owner_changes_total{job="clinch", cluster="shop", instance="a"}', values: 0x2 50x27}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: []

  - name: half of the syncs are slow
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_storage_log_sync_duration_seconds_bucket{job="clinch", cluster="shop", instance="a", le="0.25"}', values: 0+50x30}
      - {series: 'clinch_storage_log_sync_duration_seconds_bucket{job="clinch", cluster="shop", instance="a", le="0.5"}', values: 0+100x30}
      - {series: 'clinch_storage_log_sync_duration_seconds_bucket{job="clinch", cluster="shop", instance="a", le="+Inf"}', values: 0+100x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchDiskSlow", instance="a"}', value: 1}
    alert_rule_test:
      - alertname: ClinchDiskSlow
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: shop, instance: a, severity: warning}
            exp_annotations:
              summary: "A tenth of the syncs of a take 450ms or longer."
              runbook: docs/guide/runbook.md#clinchdiskslow

  - name: a gateway is at its limits
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="a", class="2xx"}', values: 0+1200x30}
      - {series: 'clinch_gateway_requests_shed_total{job="clinch", cluster="shop", instance="a"}', values: 0+120x30}
      - {series: 'clinch_gateway_connections_refused_total{job="clinch", cluster="shop", instance="a"}', values: 0+60x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchRequestsRefused", instance="a"}', value: 1}
    alert_rule_test:
      - alertname: ClinchRequestsRefused
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: shop, instance: a, severity: warning}
            exp_annotations:
              summary: "a refuses 3 requests and connections a second because of its limits."
              runbook: docs/guide/runbook.md#clinchrequestsrefused

  - name: a view has stopped
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_view_lag_seconds{job="clinch", cluster="shop", instance="a"}', values: 1+60x30}
      - {series: 'clinch_view_unreadable_actors{job="clinch", cluster="shop", instance="a"}', values: 0x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchViewBehind", instance="a"}', value: 1}

  - name: a view lacks actors
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_view_lag_seconds{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_view_unreadable_actors{job="clinch", cluster="shop", instance="a"}', values: 2x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchViewBehind", instance="a"}', value: 1}

  - name: a view is built in five minutes
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_view_lag_seconds{job="clinch", cluster="shop", instance="a"}', values: 0+60x5 3x24}
      - {series: 'clinch_view_unreadable_actors{job="clinch", cluster="shop", instance="a"}', values: 0x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: []

  - name: a copy falls behind
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_copy_age_seconds{job="clinch", cluster="shop", instance="a", shard="0", source="65536"}', values: 1+60x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchCopyBehind"}', value: 1}

  - name: a certificate has 29 days left
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_certificate_expiry_timestamp_seconds{job="clinch", cluster="shop", instance="a", certificate="node"}', values: 2505600x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchCertificateExpires", instance="a"}', value: 1}

  - name: a certificate has 31 days left
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_certificate_expiry_timestamp_seconds{job="clinch", cluster="shop", instance="a", certificate="node"}', values: 2678400x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: []

  - name: a copy does not become complete
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_copy_age_seconds{job="clinch", cluster="shop", instance="a", shard="0", source="65536"}', values: Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf 1x18}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchCopyBehind"}', value: 1}

  - name: the first copy takes five minutes
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x30}
      - {series: 'clinch_copy_age_seconds{job="clinch", cluster="shop", instance="a", shard="0", source="65536"}', values: Inf Inf Inf Inf Inf 1x25}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: []

  - name: the backups of a cluster stop, and another cluster never had one
    interval: 5m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x330}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x330}
      - {series: 'clinch_last_backup_timestamp_seconds{job="clinch", cluster="shop", instance="a"}', values: 60x330}
      - {series: 'clinch_last_backup_timestamp_seconds{job="clinch", cluster="test", instance="b"}', values: 0x330}
    promql_expr_test:
      - expr: *fired
        eval_time: 25h
        exp_samples: []
      - expr: *fired
        eval_time: 27h
        exp_samples:
          - {labels: '{alertname="ClinchBackupOld"}', value: 1}

  - name: automatic backups never store a cut
    interval: 5m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x20}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x20}
      - {series: 'clinch_last_backup_timestamp_seconds{job="clinch", cluster="shop", instance="a"}', values: 0x20}
      - {series: 'clinch_automatic_backups{job="clinch", cluster="shop", instance="a"}', values: 1x20}
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: []
      - expr: *fired
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="ClinchBackupOld"}', value: 1}

  - name: a restored cluster is not resumed
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x40}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x40}
      - {series: 'clinch_quiet{job="clinch", cluster="shop", instance="a"}', values: 1x40}
    promql_expr_test:
      - expr: *fired
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="ClinchQuiet"}', value: 1}

  - name: one workflow fails, the first failure of a new type comes before its first scrape, and steps are repeated
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x60}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x60}
      - {series: 'clinch_actor_failures_total{cluster="shop", instance="a", type="order", kind="workflow"}', values: 0x19 1x40}
      - {series: 'clinch_actor_failures_total{cluster="shop", instance="a", type="cart", kind="start"}', values: _x20 1x40}
      - {series: 'clinch_actor_failures_total{cluster="shop", instance="a", type="order", kind="step"}', values: 0+1x60}
      - {series: 'clinch_actor_failures_total{cluster="shop", instance="a", type="order", kind="call"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 19m
        exp_samples: []
      - expr: &failing group by (alertname, type, kind) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="ClinchActorsFail", type="order", kind="workflow"}', value: 1}
          - {labels: '{alertname="ClinchActorsFail", type="cart", kind="start"}', value: 1}
      - expr: *failing
        eval_time: 40m
        exp_samples: []

  - name: old failures, with a new Prometheus, missed scrapes and a long gap, and then a failure during a gap
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x19 0 1 0 1 0 1 0 1 0 1x10 _x20 1x19 _x20 1x9}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x39 _x20 1x19 _x20 1x9}
      - {series: 'up{job="clinch", cluster="shop", instance="b"}', values: 1x110}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="b"}', values: 1x110}
      - series: 'clinch_gateway_requests_total{job="clinch", cluster="shop", instance="a", class="2xx"}'
        values: 1+1x19 stale 21 stale 22 stale 23 stale 24 stale 25+1x10 _x20 36+1x19 _x20 56+1x9
      - series: 'clinch_actor_failures_total{job="clinch", cluster="shop", instance="a", type="order", kind="call"}'
        values: 1x19 stale 1 stale 1 stale 1 stale 1 stale 1x10 _x20 1x19 _x20 2x9
    promql_expr_test:
      - expr: *fired
        eval_time: 45m
        exp_samples: []
      - expr: *fired
        eval_time: 99m
        exp_samples: []
      - expr: *failing
        eval_time: 101m
        exp_samples:
          - {labels: '{alertname="ClinchActorsFail", type="order", kind="call"}', value: 1}

  - name: work waits for a runner during a deploy, and later for good, while scrapes are missed
    interval: 15s
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x120}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x120}
      - {series: 'clinch_runner_missing{cluster="shop", instance="a"}', values: 0x120}
      - series: 'clinch_runner_missing{cluster="shop", instance="a", actor_namespace="default", pool="jobs", type="invoice"}'
        values: _x20 1x4 stale _x54 1x7 stale 1x6 stale 1x6 stale
    promql_expr_test:
      - expr: *fired
        eval_time: 19m
        exp_samples: []
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClinchRunnersMissing"}', value: 1}

  - name: one turn is long and a backlog is short, and later an actor hangs again and again while sends to it wait
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x60}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x60}
      - {series: 'clinch_actor_stuck_turns{cluster="shop", instance="a", type="meter"}', values: 0x4 1 0x24 1x30}
      - {series: 'clinch_sends_oldest_age_seconds{cluster="shop", instance="a", type="meter"}', values: 0+60x8 0x20 0+60x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: []
      - expr: *fired
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="ClinchActorsStuck"}', value: 1}
          - {labels: '{alertname="ClinchSendsLate"}', value: 1}

  - name: sends wait during a short roll-back, and later one fails
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x40}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x40}
      - {series: 'clinch_sends_undelivered{cluster="shop", status="waiting", cause="actor.action_not_found"}', values: 40x5 0x35}
      - {series: 'clinch_sends_undelivered{cluster="shop", status="failed", cause="user.closed"}', values: 0x20 1x20}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: []
      - expr: *fired
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="ClinchSendsUndelivered"}', value: 1}

  - name: a disk stalls for a moment, and later it fills up, stalls for long, and damages the store
    interval: 1m
    input_series:
      - {series: 'up{job="clinch", cluster="shop", instance="a"}', values: 1x40}
      - {series: 'clinch_ready{job="clinch", cluster="shop", instance="a"}', values: 1x40}
      - {series: 'clinch_disk_size_bytes{cluster="shop", instance="a"}', values: 100x40}
      - {series: 'clinch_disk_free_bytes{cluster="shop", instance="a"}', values: 50x20 10x20}
      - {series: 'clinch_node_problem{cluster="shop", instance="a", kind="disk_stalled"}', values: 0x5 1 0x25 1x10}
      - {series: 'clinch_storage_repairs_total{cluster="shop", instance="a"}', values: 0x35 1x5}
      - {series: 'clinch_log_lines_dropped_total{cluster="shop", instance="a", kind="audit"}', values: 0x35 1x5}
    promql_expr_test:
      - expr: *fired
        eval_time: 25m
        exp_samples: []
      - expr: *fired
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="ClinchDiskFilling", instance="a"}', value: 1}
          - {labels: '{alertname="ClinchNodeUnhealthy", instance="a"}', value: 1}
          - {labels: '{alertname="ClinchLogLinesDropped", instance="a"}', value: 1}
          - {labels: '{alertname="ClinchStoreDamaged", instance="a"}', value: 1}
