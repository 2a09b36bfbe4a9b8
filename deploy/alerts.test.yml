rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: the first dead letter raises the alarm, which ends by itself
    interval: 1m
    input_series:
      - {series: 'keyway_dead_letters_total{job="billing"}', values: '0x20 1x20'}
    alert_rule_test:
      - {eval_time: 20m, alertname: KeywayDeadLetter, exp_alerts: []}
      - eval_time: 21m
        alertname: KeywayDeadLetter
        exp_alerts:
          - exp_labels: {job: billing, severity: ticket}
            exp_annotations:
              summary: 'billing: records became dead letters'
              runbook: docs/runbook.md#dead-letters
      - {eval_time: 35m, alertname: KeywayDeadLetter, exp_alerts: []}

  - name: a dead letter before the first scrape raises it too
    interval: 1m
    input_series:
      - {series: 'keyway_dead_letters_total{job="billing"}', values: '_x20 1x20'}
    alert_rule_test:
      - eval_time: 21m
        alertname: KeywayDeadLetter
        exp_alerts:
          - exp_labels: {job: billing, severity: ticket}
            exp_annotations:
              summary: 'billing: records became dead letters'
              runbook: docs/runbook.md#dead-letters
      - {eval_time: 35m, alertname: KeywayDeadLetter, exp_alerts: []}

  - name: a missed scrape does not raise it again
    interval: 1m
    input_series:
      - {series: 'keyway_dead_letters_total{job="billing"}', values: '3x20 stale 3x20'}
    alert_rule_test:
      - {eval_time: 31m, alertname: KeywayDeadLetter, exp_alerts: []}

  - name: a stuck key is a ticket and no backlog
    interval: 1m
    input_series:
      - {series: 'keyway_oldest_failure_seconds{job="billing",topic="orders"}', values: '0+60x30'}
      - {series: 'keyway_lag_seconds{job="billing",topic="orders"}', values: '0.4x30'}
      - {series: 'keyway_circuit_open{job="billing",topic="orders"}', values: '0x30'}
    alert_rule_test:
      - {eval_time: 14m, alertname: KeywayKeyStuck, exp_alerts: []}
      - eval_time: 20m
        alertname: KeywayKeyStuck
        exp_alerts:
          - exp_labels: {job: billing, severity: ticket, topic: orders}
            exp_annotations:
              summary: 'billing: a key of orders has failed for over 15 min'
              runbook: docs/runbook.md#a-key-fails
      - {eval_time: 30m, alertname: KeywayFallsBehind, exp_alerts: []}

  - name: a dependency that is down pages once
    interval: 1m
    input_series:
      - {series: 'keyway_oldest_failure_seconds{job="billing",topic="orders"}', values: '0+60x30'}
      - {series: 'keyway_lag_seconds{job="billing",topic="orders"}', values: '0+60x30'}
      - {series: 'keyway_circuit_open{job="billing",topic="orders"}', values: '1x30'}
      - {series: 'keyway_not_ready{job="billing",reason="circuit_open"}', values: '1x30'}
    alert_rule_test:
      - {eval_time: 1m, alertname: KeywayDependencyDown, exp_alerts: []}
      - eval_time: 3m
        alertname: KeywayDependencyDown
        exp_alerts:
          - exp_labels: {job: billing, severity: page, topic: orders}
            exp_annotations:
              summary: 'billing: nothing of orders is handled, since most attempts fail. Records wait'
              runbook: docs/runbook.md#circuit-open
      - {eval_time: 30m, alertname: KeywayKeyStuck, exp_alerts: []}
      - {eval_time: 30m, alertname: KeywayFallsBehind, exp_alerts: []}
      - {eval_time: 30m, alertname: KeywayNotReady, exp_alerts: []}

  - name: a group that falls behind pages until it catches up
    interval: 1m
    input_series:
      - {series: 'keyway_lag_seconds{job="billing",topic="orders"}', values: '0+50x30 1450-20x20'}
    alert_rule_test:
      - {eval_time: 12m, alertname: KeywayFallsBehind, exp_alerts: []}
      - eval_time: 20m
        alertname: KeywayFallsBehind
        exp_alerts:
          - exp_labels: {job: billing, severity: page, topic: orders}
            exp_annotations:
              summary: 'billing: orders is over 10 min late, and does not catch up'
              runbook: docs/runbook.md#falls-behind
      - {eval_time: 40m, alertname: KeywayFallsBehind, exp_alerts: []}

  - name: a rebalance is no alarm, and brokers that stay away are one
    interval: 1m
    input_series:
      - {series: 'keyway_not_ready{job="billing",reason="unassigned"}', values: '0 0 0 1 1 0'}
      - {series: 'keyway_not_ready{job="billing",reason="brokers_down"}', values: '1x5'}
      - {series: 'keyway_commit_age_seconds{job="billing"}', values: '0+60x5'}
    alert_rule_test:
      - eval_time: 4m
        alertname: KeywayNotReady
        exp_alerts:
          - exp_labels: {job: billing, severity: page, reason: brokers_down}
            exp_annotations:
              summary: 'billing: a member is not ready: brokers_down'
              runbook: docs/runbook.md#brokers-down
      - {eval_time: 1m, alertname: KeywayCommitsStop, exp_alerts: []}
      - eval_time: 4m
        alertname: KeywayCommitsStop
        exp_alerts:
          - exp_labels: {job: billing, severity: page}
            exp_annotations:
              summary: 'billing: nothing is committed. A crash would repeat all work since the last commit'
              runbook: docs/runbook.md#commit-overdue

  - name: dead letters are blocked only when none gets through
    interval: 1m
    input_series:
      - {series: 'keyway_dead_letters_open{job="billing"}', values: '1x20'}
      - {series: 'keyway_dead_letters_total{job="billing"}', values: '0+5x10 50x10'}
    alert_rule_test:
      - {eval_time: 10m, alertname: KeywayDeadLettersBlocked, exp_alerts: []}
      - eval_time: 20m
        alertname: KeywayDeadLettersBlocked
        exp_alerts:
          - exp_labels: {job: billing, severity: ticket}
            exp_annotations:
              summary: 'billing: dead letters are not written, and their keys wait'
              runbook: docs/runbook.md#dead-letters-blocked

  - name: one refused output is no alarm, and refusals that go on are one
    interval: 1m
    input_series:
      - {series: 'keyway_send_failures_total{job="billing"}', values: '0 1x10 2+1x10'}
    alert_rule_test:
      - {eval_time: 7m, alertname: KeywayOutputsRefused, exp_alerts: []}
      - eval_time: 20m
        alertname: KeywayOutputsRefused
        exp_alerts:
          - exp_labels: {job: billing, severity: ticket}
            exp_annotations:
              summary: 'billing: outputs are refused, and their keys wait'
              runbook: docs/runbook.md#outputs-refused

  - name: a call that hangs fills the map
    interval: 1m
    input_series:
      - {series: 'keyway_calls_stuck{job="billing"}', values: '1x10'}
      - {series: 'keyway_partitions_blocked_by_map{job="billing"}', values: '0 0 1x10'}
    alert_rule_test:
      - eval_time: 2m
        alertname: KeywayCallHangs
        exp_alerts:
          - exp_labels: {job: billing, severity: ticket}
            exp_annotations:
              summary: 'billing: calls of the handler do not return'
              runbook: docs/runbook.md#a-call-hangs
      - {eval_time: 4m, alertname: KeywayMapFull, exp_alerts: []}
      - eval_time: 8m
        alertname: KeywayMapFull
        exp_alerts:
          - exp_labels: {job: billing, severity: ticket}
            exp_annotations:
              summary: 'billing: records wait because a hole map is too long'
              runbook: docs/runbook.md#map-full
