# Alerts for Prometheus, with one `job` for each consumer group. Test them with `promtool test rules alerts.test.yml`.
groups:
  - name: keyway
    rules:
      # The status page has been red for most of five minutes, whatever the cause. A single stuck key is a ticket.
      - alert: KeywayMemberUnhealthy
        expr: max by (job) (max_over_time((keyway_severity == 2 unless keyway_one_key_stuck == 1)[1m:15s]))
        for: 5m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.job }}: the verdict of a member is bad. Its status page has the cause'
          runbook: 'docs/runbook.md#wait-reasons'

      # No member was up for half of the last five minutes. It lasts for a day: exclude jobs that scale to zero in the first line.
      - alert: KeywayMembersAbsent
        expr: |
          group by (job) (last_over_time(keyway_member_info[1d]))
          unless count_over_time(group by (job) (keyway_member_info)[5m:30s]) >= 5
        for: 3m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.job }}: no member is running, or none exports its metrics'
          runbook: 'docs/runbook.md#ended'

      # The few crashes in which the failure ledger finds a poison record are over before this fires.
      - alert: KeywayMemberRestarts
        expr: max by (job) (changes(keyway_start_time_seconds[3m])) > 0
        for: 7m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.job }}: a member keeps restarting'
          runbook: 'docs/runbook.md#crash-loop'

      # An open circuit breaker and overdue commits have their own alerts.
      - alert: KeywayNotReady
        expr: max by (job, reason) (keyway_not_ready{reason!~"stopping|ended|circuit_open|commit_overdue"}) == 1
        for: 3m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.job }}: a member is not ready: {{ $labels.reason }}'
          runbook: 'docs/runbook.md#{{ reReplaceAll "_" "-" $labels.reason }}'

      - alert: KeywayDependencyDown
        expr: max by (job, topic) (keyway_circuit_open) == 1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.job }}: the circuit breaker of {{ $labels.topic }} is open because most attempts fail'
          runbook: 'docs/runbook.md#circuit-open'

      - alert: KeywayDeadLettering
        expr: max by (job) (keyway_trouble{kind="dead_lettering"}) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.job }}: most records become dead letters'
          runbook: 'docs/runbook.md#dead-letters'

      - alert: KeywayDependencyUnavailable
        expr: max by (job) (keyway_trouble{kind="dependency_unavailable"}) == 1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.job }}: records wait for a dependency, such as a schema registry'
          runbook: 'docs/runbook.md#dependency-unavailable'

      # From `keyway group serve`, which also sees a group whose members can't be scraped.
      - alert: KeywayGroupUnhealthy
        expr: max by (group) (keyway_group_severity) == 2
        for: 5m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.group }}: the group processes nothing, or can not be read'
          runbook: 'docs/runbook.md#no-progress'

      # This lag ignores stuck keys, and shrinks while a replay catches up. The last line excludes old timestamps.
      - alert: KeywayFallsBehind
        expr: |
          max by (job, topic) (keyway_lag_seconds) > 600
          and max by (job, topic) (keyway_lag_seconds) >= max by (job, topic) (keyway_lag_seconds offset 5m)
          unless max by (job, topic) (keyway_circuit_open) == 1
          unless on (job) max by (job) (keyway_severity) == 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.job }}: {{ $labels.topic }} lags by over 10 min and is not catching up'
          runbook: 'docs/runbook.md#falls-behind'

      - alert: KeywayCommitsStop
        expr: max by (job) (keyway_commit_age_seconds) > 60
        for: 1m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.job }}: nothing is committed. A crash would repeat all work since the last commit'
          runbook: 'docs/runbook.md#commit-overdue'

      # The second line catches a dead letter written before its member's first scrape.
      - alert: KeywayDeadLetter
        expr: |
          sum by (job) (increase(keyway_dead_letters_total[10m])) > 0
          or sum by (job) (keyway_dead_letters_total unless last_over_time(keyway_dead_letters_total[1h] offset 10m)) > 0
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.job }}: records became dead letters'
          runbook: 'docs/runbook.md#dead-letters'

      - alert: KeywayRetentionAtRisk
        expr: max by (job, topic) (keyway_retention_used_ratio >= 0.5)
        for: 1m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.job }}: an unprocessed record of {{ $labels.topic }} has used half of the retention'
          runbook: 'docs/runbook.md#retention-at-risk'

      # The second line catches a loss that a member found at startup, before its first scrape.
      - alert: KeywayRecordsDeleted
        expr: |
          sum by (job) (increase(keyway_offsets_deleted_total[10m])) > 0
          or sum by (job) (keyway_offsets_deleted_total unless last_over_time(keyway_offsets_deleted_total[1h] offset 10m)) > 0
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.job }}: retention deleted records before they were processed'
          runbook: 'docs/runbook.md#records-deleted'

      - alert: KeywayDeadLettersBlocked
        expr: |
          sum by (job) (increase(keyway_dead_letter_failures_total[2m])) > 0
          or max by (job) (keyway_dead_letters_open > 0 and increase(keyway_dead_letters_total[2m]) == 0)
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.job }}: dead-letter writes fail, and their keys are blocked'
          runbook: 'docs/runbook.md#dead-letters-blocked'

      - alert: KeywayOutputsRefused
        expr: sum by (job) (increase(keyway_send_failures_total[3m])) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.job }}: outputs are rejected, and their keys are blocked'
          runbook: 'docs/runbook.md#outputs-refused'

      # A record on hold counts too.
      - alert: KeywayKeyStuck
        expr: |
          max by (job, topic) (keyway_oldest_failure_seconds) > 900
          unless max by (job, topic) (keyway_circuit_open) == 1
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.job }}: a key of {{ $labels.topic }} has been failing for over 15 min'
          runbook: 'docs/runbook.md#a-key-fails'

      - alert: KeywayCallHangs
        expr: max by (job) (keyway_calls_stuck) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.job }}: handler calls are stuck'
          runbook: 'docs/runbook.md#a-call-hangs'

      - alert: KeywayMapFull
        expr: max by (job) (keyway_partitions_blocked_by_map) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.job }}: records wait because a hole map is too long'
          runbook: 'docs/runbook.md#map-full'

      # The series begins with its first loss, which the second line catches.
      - alert: KeywayRiderLost
        expr: |
          sum by (job, topic, partition, kind) (increase(keyway_metadata_losses_total{kind=~"rider_dropped|supplier_failed"}[10m])) > 0
          or sum by (job, topic, partition, kind) (
            keyway_metadata_losses_total{kind=~"rider_dropped|supplier_failed"} unless last_over_time(keyway_metadata_losses_total[1h] offset 10m)
          ) > 0
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.job }}: {{ $labels.topic }}-{{ $labels.partition }} was committed without its rider ({{ $labels.kind }})'
          runbook: 'docs/runbook.md#rider-dropped'

      # The series begins with its first loss, which the second line catches.
      - alert: KeywayHoleMapLost
        expr: |
          sum by (job, topic, partition, kind) (increase(keyway_metadata_losses_total{kind=~"map_stripped|map_discarded"}[10m])) > 0
          or sum by (job, topic, partition, kind) (
            keyway_metadata_losses_total{kind=~"map_stripped|map_discarded"} unless last_over_time(keyway_metadata_losses_total[1h] offset 10m)
          ) > 0
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.job }}: {{ $labels.topic }}-{{ $labels.partition }} lost its hole map, so finished records may run again ({{ $labels.kind }})'
          runbook: 'docs/runbook.md#metadata-discarded'

      # A held record is only in memory. If retention deletes it first, a restarted member stops.
      - alert: KeywayCausalHold
        expr: max by (job) (keyway_causal_longest_hold_seconds) > 900
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.job }}: a record has waited for its causes for over 15 minutes'
          runbook: 'docs/runbook.md#causal-delivery'
