# Alerts for Prometheus, with one `job` for each consumer group. Test them with `promtool test rules alerts.test.yml`.
groups:
  - name: keyway
    rules:
      # An open circuit and overdue commits have alerts of their own.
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
          summary: '{{ $labels.job }}: nothing of {{ $labels.topic }} is handled, since most attempts fail. Records wait'
          runbook: 'docs/runbook.md#circuit-open'

      # Stuck keys do not count in this lag, and a replay that catches up makes it shrink.
      - alert: KeywayFallsBehind
        expr: |
          max by (job, topic) (keyway_lag_seconds) > 600
          and max by (job, topic) (keyway_lag_seconds) >= max by (job, topic) (keyway_lag_seconds offset 5m)
          unless max by (job, topic) (keyway_circuit_open) == 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.job }}: {{ $labels.topic }} is over 10 min late, and does not catch up'
          runbook: 'docs/runbook.md#falls-behind'

      - alert: KeywayCommitsStop
        expr: max by (job) (keyway_commit_age_seconds) > 60
        for: 1m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.job }}: nothing is committed. A crash would repeat all work since the last commit'
          runbook: 'docs/runbook.md#commit-overdue'

      # The second line is for a letter that was written before its member's first scrape.
      - alert: KeywayDeadLetter
        expr: |
          sum by (job) (increase(keyway_dead_letters_total[10m])) > 0
          or sum by (job) (keyway_dead_letters_total unless last_over_time(keyway_dead_letters_total[1h] offset 10m)) > 0
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.job }}: records became dead letters'
          runbook: 'docs/runbook.md#dead-letters'

      - alert: KeywayDeadLettersBlocked
        expr: |
          sum by (job) (increase(keyway_dead_letter_failures_total[2m])) > 0
          or max by (job) (keyway_dead_letters_open > 0 and increase(keyway_dead_letters_total[2m]) == 0)
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.job }}: dead letters are not written, and their keys wait'
          runbook: 'docs/runbook.md#dead-letters-blocked'

      - alert: KeywayOutputsRefused
        expr: sum by (job) (increase(keyway_send_failures_total[3m])) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.job }}: outputs are refused, and their keys wait'
          runbook: 'docs/runbook.md#outputs-refused'

      # A record on hold counts too.
      - alert: KeywayKeyStuck
        expr: |
          max by (job, topic) (keyway_oldest_failure_seconds) > 900
          unless max by (job, topic) (keyway_circuit_open) == 1
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.job }}: a key of {{ $labels.topic }} has failed for over 15 min'
          runbook: 'docs/runbook.md#a-key-fails'

      - alert: KeywayCallHangs
        expr: max by (job) (keyway_calls_stuck) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.job }}: calls of the handler do not return'
          runbook: 'docs/runbook.md#a-call-hangs'

      - alert: KeywayMapFull
        expr: max by (job) (keyway_partitions_blocked_by_map) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.job }}: records wait because a hole map is too long'
          runbook: 'docs/runbook.md#map-full'
