# Alerts for the job `clinch`. `critical`: callers get errors now. `warning`: the cluster serves, but somebody must look at it.
# After a change, run `promtool test rules alerts.test.yml`.
groups:
  - name: clinch
    rules:
      - alert: ClinchClusterDown
        expr: |
          (count by (cluster) (up{job="clinch"}) unless count by (cluster) (clinch_ready == 1))
          or absent(up{job="clinch"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: No node of the cluster is ready, or Prometheus reaches none.
          runbook: docs/guide/runbook.md#clinchclusterdown

      # Only ready nodes count: a node that starts or is cut off sees no owners, although the others serve.
      - alert: ClinchShardsUnavailable
        expr: max by (cluster) (clinch_shards_without_owner and clinch_ready == 1) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Shards without an owner: {{ $value }}. Their actors are not served."
          runbook: docs/guide/runbook.md#clinchshardsunavailable

      # Only ready nodes count: a 503 of /ready is a 5xx too.
      - alert: ClinchRequestsFail
        expr: |
          (
            sum by (cluster) (
              rate(clinch_gateway_requests_total{class="5xx"}[2m])
              and on (cluster, instance) min_over_time(clinch_ready[2m]) == 1
            ) > 0.1
          ) / sum by (cluster) (rate(clinch_gateway_requests_total[2m])) > 0.05
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of the HTTP requests fail with 5xx."
          runbook: docs/guide/runbook.md#clinchrequestsfail

      # The range bridges a missed scrape.
      - alert: ClinchRunnersMissing
        expr: max by (cluster, actor_namespace, pool) (max_over_time(clinch_runner_missing[1m])) > 0
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "Pool {{ $labels.pool }} of namespace {{ $labels.actor_namespace }} has work, and no runner for it."
          runbook: docs/guide/runbook.md#clinchrunnersmissing

      # By instance, so that the stops of a rolling restart do not add up.
      - alert: ClinchNodeDown
        expr: max by (cluster, instance) (up{job="clinch"}) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus."
          runbook: docs/guide/runbook.md#clinchnodedown

      # A node that waits to join answers without `clinch_ready`.
      # A drained node is not ready on purpose. It is left out while it gives replicas away, and when it has none.
      - alert: ClinchNodeNotReady
        expr: |
          max by (cluster, instance) (
            up{job="clinch"} == 1
            unless clinch_ready == 1
            unless clinch_replicas < max_over_time(clinch_replicas[10m])
            unless (clinch_replicas == 0 and clinch_shards_without_owner == 0)
          )
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} runs, but is not ready."
          runbook: docs/guide/runbook.md#clinchnodenotready

      # Members that are down, less those that the two alerts above report.
      - alert: ClinchMemberMissing
        expr: |
          max by (cluster) (clinch_nodes_down and clinch_ready == 1)
          - (count by (cluster) (up{job="clinch"}) - sum by (cluster) (clinch_ready)) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Members that the other nodes do not reach, and that no other alert names: {{ $value }}."
          runbook: docs/guide/runbook.md#clinchmembermissing

      # Each scrape raises this counter, and each start resets it. A node that lives for less than two scrapes shows only in `up`.
      # So do missed scrapes, but then the counter has risen with each scrape that has succeeded.
      - alert: ClinchNodeRestarts
        expr: |
          max by (cluster, instance) (
            resets(clinch_gateway_requests_total{class="2xx"}[15m]) >= 4
            or changes(up{job="clinch"}[15m]) >= 8 unless on (cluster, instance) (
              sum_over_time(up{job="clinch"}[15m]) - on (cluster, instance) (
                changes(clinch_gateway_requests_total{class="2xx"}[15m]) - resets(clinch_gateway_requests_total{class="2xx"}[15m])
              ) < 4
            )
          )
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has restarted at least four times in 15 minutes."
          runbook: docs/guide/runbook.md#clinchnoderestarts

      # A rolling restart moves each shard away and back. `for` is longer than the range, so one burst does not fire.
      - alert: ClinchOwnersUnstable
        expr: |
          sum by (cluster) (increase(clinch_shard_owner_changes_total[10m]))
          / (max by (cluster) (clinch_shards) > 0) > 5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'Shards change their owner {{ $value | printf "%.0f" }} times in 10 minutes, on average.'
          runbook: docs/guide/runbook.md#clinchownersunstable

      - alert: ClinchDiskSlow
        expr: |
          histogram_quantile(0.9, sum by (cluster, instance, le) (rate(clinch_storage_log_sync_duration_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A tenth of the syncs of {{ $labels.instance }} take {{ $value | humanizeDuration }} or longer."
          runbook: docs/guide/runbook.md#clinchdiskslow

      - alert: ClinchDiskFilling
        expr: clinch_disk_free_bytes / clinch_disk_size_bytes < 0.15
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} is free."
          runbook: docs/guide/runbook.md#clinchdiskfilling

      - alert: ClinchNodeUnhealthy
        expr: clinch_node_problem == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has the problem {{ $labels.kind }}."
          runbook: docs/guide/runbook.md#clinchnodeunhealthy

      - alert: ClinchLogLinesDropped
        expr: increase(clinch_log_lines_dropped_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has dropped {{ $labels.kind }} lines of its log."
          runbook: docs/guide/runbook.md#clinchloglinesdropped

      - alert: ClinchStoreDamaged
        expr: clinch_storage_repairs_total > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} found damaged data at its last start."
          runbook: docs/guide/runbook.md#clinchstoredamaged

      - alert: ClinchRequestsRefused
        expr: |
          sum by (cluster, instance) (
            rate(clinch_gateway_requests_shed_total[2m]) + rate(clinch_gateway_connections_refused_total[2m]) > 1
          ) > 0.05 * sum by (cluster, instance) (rate(clinch_gateway_requests_total[2m]))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} refuses {{ $value | printf "%.0f" }} requests and connections a second because of its limits.'
          runbook: docs/guide/runbook.md#clinchrequestsrefused

      - alert: ClinchCertificateExpires
        expr: clinch_certificate_expiry_timestamp_seconds - time() < 30 * 24 * 3600
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} has {{ $value | humanizeDuration }} left."
          runbook: docs/guide/runbook.md#clinchcertificateexpires

      - alert: ClinchViewBehind
        expr: clinch_view_lag_seconds > 60 or clinch_view_unreadable_actors > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A view on {{ $labels.instance }} is more than a minute behind, or lacks actors.
          runbook: docs/guide/runbook.md#clinchviewbehind

      - alert: ClinchCopyBehind
        expr: max by (cluster) (clinch_copy_age_seconds) > 60
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A copy in another region is more than a minute old, or not complete.
          runbook: docs/guide/runbook.md#clinchcopybehind

      - alert: ClinchBackupOld
        expr: |
          time() - max by (cluster) (clinch_last_backup_timestamp_seconds > 0) > 26 * 3600
          or max by (cluster) (clinch_last_backup_timestamp_seconds) == 0
            and on (cluster) (clinch_automatic_backups == 1 and clinch_automatic_backups offset 1h == 1)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ if $value }}The newest backup is {{ $value | humanizeDuration }} old{{ else }}Automatic backups have stored no cut{{ end }}.'
          runbook: docs/guide/runbook.md#clinchbackupold

      - alert: ClinchQuiet
        expr: max by (cluster) (clinch_quiet) == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The cluster is being restored, or is restored and not resumed. Its schedules and workflows wait.
          runbook: docs/guide/runbook.md#clinchquiet

      # `increase` misses a series that appears with its first failure, and a failure during a long gap. So the second part compares with the
      # last known value. It leaves out what a target has had since its first scrape.
      - alert: ClinchActorsFail
        expr: |
          sum by (cluster, type, kind) (
            increase(clinch_actor_failures_total{kind!="step"}[15m]) > 0
            or (
              clinch_actor_failures_total{kind!="step"} > 0
              unless clinch_actor_failures_total == last_over_time(clinch_actor_failures_total[1d] offset 15m)
              unless count_over_time(clinch_actor_failures_total[15m]) >= on (cluster, instance) group_left count_over_time(up{job="clinch"}[1d])
            )
          )
        labels:
          severity: warning
        annotations:
          summary: 'Actors of the type {{ $labels.type }} have had failures of the kind {{ $labels.kind }} in the last 15 minutes.'
          runbook: docs/guide/runbook.md#clinchactorsfail

      # The gauge is 0 for a while after each timeout of a turn that hangs again and again.
      - alert: ClinchActorsStuck
        expr: max by (cluster, type) (max_over_time(clinch_actor_stuck_turns[1m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Actors of the type {{ $labels.type }} have turns that run for more than 10 seconds."
          runbook: docs/guide/runbook.md#clinchactorsstuck

      - alert: ClinchSendsLate
        expr: max by (cluster, type) (clinch_sends_oldest_age_seconds) > 300
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The oldest send to {{ $labels.type }} has waited for {{ $value | humanizeDuration }}."
          runbook: docs/guide/runbook.md#clinchsendslate

      - alert: ClinchSendsUndelivered
        expr: sum by (cluster, status, target, action, cause) (clinch_sends_undelivered) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} {{ $labels.status }} sends of {{ $labels.action }} to {{ $labels.target }}: {{ $labels.cause }}."
          runbook: docs/guide/runbook.md#clinchsendsundelivered
