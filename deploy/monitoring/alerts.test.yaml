# promtool test rules deploy/monitoring/alerts.test.yaml
#
# Each test lists the alerts that must fire. No others may.
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: a healthy fleet over ten hours. One node idles, and the other is restarted after an hour
    interval: 1m
    input_series:
      - { series: 'up{job="skein", instance="a"}', values: '1x600' }
      - { series: 'up{job="skein", instance="b"}', values: '1x60 0x4 1x535' }
      - { series: 'skein_build_info{job="skein", instance="a", version="1"}', values: '1x600' }
      - { series: 'skein_build_info{job="skein", instance="b", version="1"}', values: '1x60 stale _x4 1x534' }
      - { series: 'skein_members{job="skein", instance="a", state="alive"}', values: '1x60 0x5 1x534' }
      - { series: 'skein_members{job="skein", instance="a", state="dead"}', values: '0x60 1x5 0x534' }
      # It has just started, and knows no peers yet.
      - { series: 'skein_members{job="skein", instance="b", state="alive"}', values: '1x60 stale _x4 0 1x533' }
      - { series: 'skein_store_rejecting_writes{job="skein", instance="b"}', values: '0x59 1 stale _x4 0x534' }
      - { series: 'skein_missing_age_seconds{job="skein", instance="b"}', values: '0x60 stale _x4 90+60x5 0x529' }
      - {
          series: 'skein_integrity_events_total{job="skein", instance="b", kind="fork"}',
          values: '0x60 stale _x4 0x534',
        }
      - { series: 'skein_escalations_open{job="skein", instance="a", reason="duplicate_effect"}', values: '0x600' }
      # One write in 200 is slow. At the end of an outage, 5,000 old changes arrive at once.
      - {
          series: 'skein_convergence_lag_seconds_bucket{job="skein", instance="a", origin="o", le="1"}',
          values: '0+199x600',
        }
      - {
          series: 'skein_convergence_lag_seconds_bucket{job="skein", instance="a", origin="o", le="+Inf"}',
          values: '0+200x65 18200+200x534',
        }
      # The divergence grows during the restart. Otherwise a few deltas are in flight.
      - { series: 'skein_vector_divergence{job="skein", instance="a"}', values: '0x60 100+100x4 3 0 7 2 2 9 1 4x527' }
      # An operator decides within seven hours.
      - { series: 'skein_conflict_age_seconds{job="skein", instance="a", severity="medium"}', values: '0+60x420 0x179' }
      - { series: 'skein_conflict_age_seconds{job="skein", instance="a", severity="high"}', values: '0x600' }
      - { series: 'skein_stuck_tasks{job="skein", instance="a", name="refund"}', values: '0x600' }
      # A provider is unreachable for half an hour, and drift is repaired afterwards.
      - {
          series: 'skein_drift_unobservable_providers{job="skein", instance="a", kind="machine"}',
          values: '0x100 1x30 0x469',
        }
      - { series: 'skein_drift_age_seconds{job="skein", instance="a", kind="machine"}', values: '0x100 0+60x30 0x469' }
      - { series: 'skein_drift_ready_ratio{job="skein", instance="a", kind="machine"}', values: '1x100 0.9x30 1x469' }
      - { series: 'skein_drift_target_ratio{job="skein", instance="a", kind="machine"}', values: '0.99x600' }
      # Renewed when thirty days are left.
      - {
          series: 'skein_certificate_expiry_timestamp_seconds{job="skein", instance="a"}',
          values: '2592000x300 7776000x299',
        }
      - { series: 'skein_last_backup_timestamp_seconds{job="skein", instance="a"}', values: '0x600' }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[10h])', eval_time: 10h, exp_samples: [] }

  - name: a node is down. Its surviving peer raises no second alert
    interval: 1m
    input_series:
      - { series: 'up{job="skein", instance="a"}', values: '1x60' }
      - { series: 'up{job="skein", instance="b"}', values: '1 0x60' }
      - { series: 'skein_build_info{job="skein", instance="a", version="1"}', values: '1x60' }
      - { series: 'skein_build_info{job="skein", instance="b", version="1"}', values: '1 stale' }
      - { series: 'skein_members{job="skein", instance="a", state="alive"}', values: '1 0x60' }
    alert_rule_test:
      - eval_time: 30m
        alertname: SkeinNodeDown
        exp_alerts:
          - exp_labels: { job: skein, instance: b, severity: warning }
            exp_annotations:
              summary: 'Node b has been unreachable for 15 minutes.'
              runbook_url: docs/guide/troubleshooting.md#skeinnodedown
              console_url: '#/fleet'
    promql_expr_test: &one
      - expr: 'count(ALERTS{alertstate="firing"})'
        eval_time: 30m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: all nodes of one fleet are down, the targets of another are gone, and a third restarts all at once
    interval: 1m
    input_series:
      - { series: 'up{job="skein", namespace="down", instance="a"}', values: '1x5 0x600' }
      - { series: 'up{job="skein", namespace="down", instance="b"}', values: '1x5 0x600' }
      - { series: 'up{job="skein", namespace="gone", instance="a"}', values: '1x5 stale' }
      - { series: 'up{job="skein", namespace="well", instance="a"}', values: '1x7 0 1x600' }
    alert_rule_test:
      - eval_time: 8m
        alertname: SkeinFleetDown
        exp_alerts: &outages
          - exp_labels: { job: skein, namespace: down, severity: critical }
            exp_annotations: &outage
              summary: 'No node of the fleet is reachable.'
              runbook_url: docs/guide/troubleshooting.md#skeinfleetdown
              console_url: '#/fleet'
          - exp_labels: { job: skein, namespace: gone, severity: critical }
            exp_annotations: *outage
      - { eval_time: 10h, alertname: SkeinFleetDown, exp_alerts: *outages }

  - name: a disk is full. Both nodes report it, and one alert fires. A restart and a pending decision raise none
    interval: 1m
    input_series:
      - { series: 'skein_health_problems{job="skein", instance="a", kind="disk"}', values: '0x20 1x20' }
      - { series: 'skein_health_problems{job="skein", instance="b", kind="disk"}', values: '0x20 1x20' }
      - { series: 'skein_health_problems{job="skein", instance="a", kind="node"}', values: '0x20 1x5 0x15' }
      - { series: 'skein_health_problems{job="skein", instance="a", kind="decision"}', values: '3x40' }
    alert_rule_test:
      - eval_time: 30m
        alertname: SkeinHealthCritical
        exp_alerts:
          - exp_labels: { job: skein, kind: disk, severity: critical }
            exp_annotations:
              summary: 'Problems that put customers, money or data at risk (disk): 1.'
              runbook_url: docs/guide/troubleshooting.md#skeinhealthcritical
              console_url: '#/fleet'
    promql_expr_test: *one

  - name: one disk will be full in ten hours, and another in a week
    interval: 1m
    input_series:
      - { series: 'skein_store_room_bytes{job="skein", instance="a"}', values: '6000000000-10000000x120' }
      - { series: 'skein_store_room_bytes{job="skein", instance="b"}', values: '6000000000-600000x120' }
    alert_rule_test:
      - { eval_time: 30m, alertname: SkeinDiskFilling, exp_alerts: [] }
      - eval_time: 90m
        alertname: SkeinDiskFilling
        exp_alerts:
          - exp_labels: { job: skein, instance: a, severity: warning }
            exp_annotations:
              summary: 'At the current rate, the disk of node a is full within a day.'
              runbook_url: docs/guide/troubleshooting.md#skeindiskfilling
              console_url: '#/fleet'

  - name: a budget is exhausted
    interval: 1m
    input_series:
      - { series: 'skein_health_problems{job="skein", instance="a", kind="budget"}', values: '0x5 2x40' }
    alert_rule_test:
      - eval_time: 30m
        alertname: SkeinHealthWarning
        exp_alerts:
          - exp_labels: { job: skein, kind: budget, severity: warning }
            exp_annotations:
              summary: 'Problems that require action today (budget): 2.'
              runbook_url: docs/guide/troubleshooting.md#skeinhealthwarning
              console_url: '#/fleet'
    promql_expr_test: *one

  - name: a space has only one live holder
    interval: 1m
    input_series:
      - { series: 'skein_health_problems{job="skein", instance="a", kind="redundancy"}', values: '0x5 1x40' }
    promql_expr_test: *one

  - name: an agent has flooded a history
    interval: 1m
    input_series:
      - { series: 'skein_health_problems{job="skein", instance="a", kind="history"}', values: '0x5 1x40' }
    promql_expr_test: *one

  - name: one write in 50 takes over a second to arrive. The health report says so too, and one alert fires
    interval: 1m
    input_series:
      - {
          series: 'skein_convergence_lag_seconds_bucket{job="skein", instance="a", origin="o", le="1"}',
          values: '0+98x60',
        }
      - {
          series: 'skein_convergence_lag_seconds_bucket{job="skein", instance="a", origin="o", le="5"}',
          values: '0+100x60',
        }
      - {
          series: 'skein_convergence_lag_seconds_bucket{job="skein", instance="a", origin="o", le="+Inf"}',
          values: '0+100x60',
        }
      - { series: 'skein_health_problems{job="skein", instance="a", kind="lag"}', values: '1x60' }
    alert_rule_test:
      - { eval_time: 15m, alertname: SkeinReplicationLag, exp_alerts: [] }
      - eval_time: 30m
        alertname: SkeinReplicationLag
        exp_alerts:
          - exp_labels: { job: skein, instance: a, severity: warning }
            exp_annotations:
              summary: 'Node a is 3s behind its peers. The target is 1s.'
              runbook_url: docs/guide/troubleshooting.md#skeinreplicationlag
              console_url: '#/replication'
    promql_expr_test: *one

  - name: a change never arrives, so no lag is measured
    interval: 1m
    input_series:
      - { series: 'skein_missing_age_seconds{job="skein", instance="a"}', values: '0+60x60' }
    alert_rule_test:
      - { eval_time: 15m, alertname: SkeinReplicationLag, exp_alerts: [] }
      - eval_time: 30m
        alertname: SkeinReplicationLag
        exp_alerts:
          - exp_labels: { job: skein, instance: a, severity: warning }
            exp_annotations:
              summary: 'Node a is 30m 0s behind its peers. The target is 1s.'
              runbook_url: docs/guide/troubleshooting.md#skeinreplicationlag
              console_url: '#/replication'
    promql_expr_test: *one

  - name: one side of a partition keeps writing until the partition heals
    interval: 1m
    input_series:
      - { series: 'skein_vector_divergence{job="skein", instance="a"}', values: '0x20 10+10x39 0x20' }
      - { series: 'skein_vector_divergence{job="skein", instance="b"}', values: '0x80' }
    alert_rule_test:
      - { eval_time: 15m, alertname: SkeinDivergence, exp_alerts: [] }
      - eval_time: 45m
        alertname: SkeinDivergence
        exp_alerts:
          - exp_labels: { job: skein, instance: a, severity: warning }
            exp_annotations:
              summary: 'Node a and its peers differ by 250 changes, and the number keeps growing.'
              runbook_url: docs/guide/troubleshooting.md#skeindivergence
              console_url: '#/replication'
      - { eval_time: 65m, alertname: SkeinDivergence, exp_alerts: [] }

  - name: a node detects corruption once
    interval: 1m
    input_series:
      - { series: 'skein_integrity_events_total{job="skein", instance="a", kind="store"}', values: '0x20 1x200' }
      - { series: 'skein_integrity_events_total{job="skein", instance="a", kind="fork"}', values: '0x200' }
    alert_rule_test:
      - eval_time: 30m
        alertname: SkeinIntegrityFailure
        exp_alerts:
          - exp_labels: { job: skein, instance: a, severity: critical }
            exp_annotations:
              summary: 'Node a detected corruption, a fork or a space name collision.'
              runbook_url: docs/guide/troubleshooting.md#skeinintegrityfailure
              console_url: '#/fleet'
      - { eval_time: 2h, alertname: SkeinIntegrityFailure, exp_alerts: [] }
    promql_expr_test: *one

  - name: decisions are overdue
    interval: 1m
    input_series:
      - { series: 'skein_conflict_age_seconds{job="skein", instance="a", severity="high"}', values: '3000+60x60' }
      - { series: 'skein_conflict_age_seconds{job="skein", instance="b", severity="high"}', values: '3000+60x60' }
      - { series: 'skein_conflict_age_seconds{job="skein", instance="a", severity="medium"}', values: '30000+60x60' }
      - { series: 'skein_conflict_age_seconds{job="skein", instance="a", severity="low"}', values: '1000000x60' }
    alert_rule_test:
      - eval_time: 30m
        alertname: SkeinDecisionOverdue
        exp_alerts:
          - exp_labels: { job: skein, severity: warning }
            exp_annotations:
              summary: 'A conflict or escalation has been open for 8h 50m 0s.'
              runbook_url: docs/guide/troubleshooting.md#skeindecisionoverdue
              console_url: '#/conflicts'
    promql_expr_test: *one

  - name: drift keeps recurring, although it is repaired quickly each time
    interval: 1m
    input_series:
      - { series: 'skein_drift_ready_ratio{job="skein", instance="a", kind="machine"}', values: '0.95x600' }
      - { series: 'skein_drift_target_ratio{job="skein", instance="a", kind="machine"}', values: '0.99x600' }
    alert_rule_test:
      - { eval_time: 5h, alertname: SkeinDriftTarget, exp_alerts: [] }
      - eval_time: 7h
        alertname: SkeinDriftTarget
        exp_alerts:
          - exp_labels: { job: skein, kind: machine, severity: warning }
            exp_annotations:
              summary: 'Only 95% of machine resources were in their desired state over the last day.'
              runbook_url: docs/guide/troubleshooting.md#skeindrifttarget
              console_url: '#/drift'
    promql_expr_test:
      - { expr: 'count(ALERTS{alertstate="firing"})', eval_time: 7h, exp_samples: [{ labels: '{}', value: 1 }] }

  - name: the credentials for a provider have expired
    interval: 1m
    input_series:
      - { series: 'skein_drift_unobservable_providers{job="skein", instance="a", kind="machine"}', values: '1x100' }
    alert_rule_test:
      - { eval_time: 30m, alertname: SkeinProviderUnreachable, exp_alerts: [] }
      - eval_time: 90m
        alertname: SkeinProviderUnreachable
        exp_alerts:
          - exp_labels: { job: skein, kind: machine, severity: warning }
            exp_annotations:
              summary: 'A provider of machine resources cannot be queried.'
              runbook_url: docs/guide/troubleshooting.md#skeinproviderunreachable
              console_url: '#/drift'
