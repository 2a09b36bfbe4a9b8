rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: the first dead letter fires an alert that resolves by itself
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

  - name: a dead letter before the first scrape fires the alert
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

  - name: a missed scrape does not fire the alert again
    interval: 1m
    input_series:
      - {series: 'keyway_dead_letters_total{job="billing"}', values: '3x20 stale 3x20'}
    alert_rule_test:
      - {eval_time: 31m, alertname: KeywayDeadLetter, exp_alerts: []}

  - name: a waiting record pages at half of the retention
    interval: 1m
    input_series:
      - {series: 'keyway_retention_used_ratio{job="billing",topic="orders"}', values: '0+0.01x60'}
      - {series: 'keyway_retention_used_ratio{job="shipping",topic="orders"}', values: '0+0.01x60'}
    alert_rule_test:
      - {eval_time: 48m, alertname: KeywayRetentionAtRisk, exp_alerts: []}
      - eval_time: 53m
        alertname: KeywayRetentionAtRisk
        exp_alerts:
          - exp_labels: {job: billing, severity: page, topic: orders}
            exp_annotations:
              summary: 'billing: an unprocessed record of orders has used half of the retention'
              runbook: docs/runbook.md#retention-at-risk
          - exp_labels: {job: shipping, severity: page, topic: orders}
            exp_annotations:
              summary: 'shipping: an unprocessed record of orders has used half of the retention'
              runbook: docs/runbook.md#retention-at-risk

  - name: deleted records page, whether found while running or at startup
    interval: 1m
    input_series:
      - {series: 'keyway_offsets_deleted_total{job="billing"}', values: '0x20 700x20'}
      - {series: 'keyway_offsets_deleted_total{job="shipping"}', values: '_x20 5x20'}
    alert_rule_test:
      - {eval_time: 19m, alertname: KeywayRecordsDeleted, exp_alerts: []}
      - eval_time: 21m
        alertname: KeywayRecordsDeleted
        exp_alerts:
          - exp_labels: {job: billing, severity: page}
            exp_annotations:
              summary: 'billing: retention deleted records before they were processed'
              runbook: docs/runbook.md#records-deleted
          - exp_labels: {job: shipping, severity: page}
            exp_annotations:
              summary: 'shipping: retention deleted records before they were processed'
              runbook: docs/runbook.md#records-deleted
      - {eval_time: 35m, alertname: KeywayRecordsDeleted, exp_alerts: []}

  - name: a stuck key is a ticket, not a lag alert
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
              summary: 'billing: a key of orders has been failing for over 15 min'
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
              summary: 'billing: the circuit breaker of orders is open because most attempts fail'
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
              summary: 'billing: orders lags by over 10 min and is not catching up'
              runbook: docs/runbook.md#falls-behind
      - {eval_time: 40m, alertname: KeywayFallsBehind, exp_alerts: []}

  - name: a broker outage alerts, but a rebalance does not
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
              summary: 'billing: dead-letter writes fail, and their keys are blocked'
              runbook: docs/runbook.md#dead-letters-blocked

  - name: repeated output rejections alert, but a single one does not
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
              summary: 'billing: outputs are rejected, and their keys are blocked'
              runbook: docs/runbook.md#outputs-refused

  - name: a stuck call fills the hole map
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
              summary: 'billing: handler calls are stuck'
              runbook: docs/runbook.md#a-call-hangs
      - {eval_time: 4m, alertname: KeywayMapFull, exp_alerts: []}
      - eval_time: 8m
        alertname: KeywayMapFull
        exp_alerts:
          - exp_labels: {job: billing, severity: ticket}
            exp_annotations:
              summary: 'billing: records wait because a hole map is too long'
              runbook: docs/runbook.md#map-full

  - name: a topic that is dead-lettered pages
    interval: 1m
    input_series:
      - {series: 'keyway_trouble{job="billing",kind="dead_lettering"}', values: '0x5 1x5'}
    alert_rule_test:
      - {eval_time: 5m, alertname: KeywayDeadLettering, exp_alerts: []}
      - eval_time: 8m
        alertname: KeywayDeadLettering
        exp_alerts:
          - exp_labels: {job: billing, severity: page}
            exp_annotations:
              summary: 'billing: most records become dead letters'
              runbook: docs/runbook.md#dead-letters

  - name: an unavailable dependency pages
    interval: 1m
    input_series:
      - {series: 'keyway_trouble{job="billing",kind="dependency_unavailable"}', values: '0x5 1x5'}
    alert_rule_test:
      - {eval_time: 7m, alertname: KeywayDependencyUnavailable, exp_alerts: []}
      - eval_time: 9m
        alertname: KeywayDependencyUnavailable
        exp_alerts:
          - exp_labels: {job: billing, severity: page}
            exp_annotations:
              summary: 'billing: records wait for a dependency, such as a schema registry'
              runbook: docs/runbook.md#dependency-unavailable

  - name: a group without progress pages, and one with a stuck record does not
    interval: 1m
    input_series:
      - {series: 'keyway_group_severity{group="billing"}', values: '1x10 2x10'}
    alert_rule_test:
      - {eval_time: 10m, alertname: KeywayGroupUnhealthy, exp_alerts: []}
      - eval_time: 17m
        alertname: KeywayGroupUnhealthy
        exp_alerts:
          - exp_labels: {group: billing, severity: page}
            exp_annotations:
              summary: 'billing: the group processes nothing, or can not be read'
              runbook: docs/runbook.md#no-progress

  - name: old timestamps do not page while the member keeps up
    interval: 1m
    input_series:
      - {series: 'keyway_lag_seconds{job="billing",topic="orders"}', values: '900x20'}
      - {series: 'keyway_severity{job="billing"}', values: '0x20'}
    alert_rule_test:
      - {eval_time: 20m, alertname: KeywayFallsBehind, exp_alerts: []}

  - name: the first rider_dropped names its partition
    interval: 1m
    input_series:
      - {series: 'keyway_metadata_losses_total{job="billing",topic="orders",partition="4",kind="rider_dropped"}', values: '_x20 1x20'}
    alert_rule_test:
      - {eval_time: 35m, alertname: KeywayRiderLost, exp_alerts: []}
      - eval_time: 21m
        alertname: KeywayRiderLost
        exp_alerts:
          - exp_labels: {job: billing, topic: orders, partition: "4", kind: rider_dropped, severity: ticket}
            exp_annotations:
              summary: 'billing: orders-4 was committed without its rider (rider_dropped)'
              runbook: docs/runbook.md#rider-dropped

  - name: the first map_discarded names its partition
    interval: 1m
    input_series:
      - {series: 'keyway_metadata_losses_total{job="billing",topic="orders",partition="4",kind="map_discarded"}', values: '_x20 1x20'}
    alert_rule_test:
      - {eval_time: 35m, alertname: KeywayHoleMapLost, exp_alerts: []}
      - eval_time: 21m
        alertname: KeywayHoleMapLost
        exp_alerts:
          - exp_labels: {job: billing, topic: orders, partition: "4", kind: map_discarded, severity: ticket}
            exp_annotations:
              summary: 'billing: orders-4 lost its hole map, so finished records may run again (map_discarded)'
              runbook: docs/runbook.md#metadata-discarded

  - name: a record waits for its causes
    interval: 1m
    input_series:
      - {series: 'keyway_causal_longest_hold_seconds{job="billing"}', values: '0+60x20'}
    alert_rule_test:
      - {eval_time: 14m, alertname: KeywayCausalHold, exp_alerts: []}
      - eval_time: 17m
        alertname: KeywayCausalHold
        exp_alerts:
          - exp_labels: {job: billing, severity: ticket}
            exp_annotations:
              summary: 'billing: a record has waited for its causes for over 15 minutes'
              runbook: docs/runbook.md#causal-delivery
