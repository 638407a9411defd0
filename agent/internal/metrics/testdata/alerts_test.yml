# For promtool test rules. A sample every 30 s; the series of a host that stops leading go stale.
rule_files:
  - ../../../../packaging/monitoring/alerts.yml
evaluation_interval: 30s
tests:
  - name: a degraded app stays pending through an election, and then recovers
    interval: 30s
    input_series:
      - {series: 'ganglion_failure_gate_closed{mesh="m", host="h1"}', values: '0 0 stale'}
      - {series: 'ganglion_app_state{mesh="m", host="h1", app="web", state="degraded"}', values: '1 1 stale'}
      - {series: 'ganglion_failure_gate_closed{mesh="m", host="h2"}', values: '_ _ _ 0x9'}
      - {series: 'ganglion_app_state{mesh="m", host="h2", app="web", state="degraded"}', values: '_ _ _ 1 1 1 stale'}
      - {series: 'ganglion_app_copies_ready{mesh="m", host="h2", app="web"}', values: '_ _ _ 1x9'}
      - {series: 'ganglion_app_copies_wanted{mesh="m", host="h2", app="web"}', values: '_ _ _ 2x9'}
    alert_rule_test:
      - {eval_time: 90s, alertname: GanglionAppDegraded}
      - eval_time: 2m
        alertname: GanglionAppDegraded
        exp_alerts:
          - exp_labels: {mesh: m, app: web, severity: warning}
            exp_annotations: {summary: 'web is degraded. See: ganglion why web'}
      - {eval_time: 2m, alertname: GanglionAppDown}
      - {eval_time: 3m, alertname: GanglionAppDegraded}
  - name: an app without a ready copy keeps firing for two minutes without a leader; a failed job is not down
    interval: 30s
    input_series:
      - {series: 'ganglion_failure_gate_closed{mesh="m", host="h1"}', values: '0 0 stale'}
      - {series: 'ganglion_app_state{mesh="m", host="h1", app="web", state="degraded"}', values: '1 1 stale'}
      - {series: 'ganglion_app_copies_ready{mesh="m", host="h1", app="web"}', values: '0 0 stale'}
      - {series: 'ganglion_app_copies_wanted{mesh="m", host="h1", app="web"}', values: '2 2 stale'}
      - {series: 'ganglion_app_state{mesh="m", host="h1", app="job", state="degraded"}', values: '1 1 stale'}
      - {series: 'ganglion_app_copies_ready{mesh="m", host="h1", app="job"}', values: '0 0 stale'}
      - {series: 'ganglion_app_copies_wanted{mesh="m", host="h1", app="job"}', values: '0 0 stale'}
    alert_rule_test:
      - {eval_time: 0s, alertname: GanglionAppDown}
      - eval_time: 30s
        alertname: GanglionAppDown
        exp_alerts:
          - exp_labels: {mesh: m, app: web, severity: critical}
            exp_annotations: {summary: 'No copy of web is ready. See: ganglion why web'}
      - eval_time: 2m
        alertname: GanglionAppDown
        exp_alerts:
          - exp_labels: {mesh: m, app: web, severity: critical}
            exp_annotations: {summary: 'No copy of web is ready. See: ganglion why web'}
      - {eval_time: 4m, alertname: GanglionAppDown}
  - name: a late mirror stays pending through an election, and then recovers
    interval: 30s
    input_series:
      - {series: 'ganglion_failure_gate_closed{mesh="m", host="h1"}', values: '0 0 stale'}
      - {series: 'ganglion_mirror_late{mesh="m", host="h1", app="db", copy="0"}', values: '1 1 stale'}
      - {series: 'ganglion_failure_gate_closed{mesh="m", host="h2"}', values: '_ _ _ 0x12'}
      - {series: 'ganglion_mirror_late{mesh="m", host="h2", app="db", copy="0"}', values: '_ _ _ 1x8 0x3'}
      - {series: 'ganglion_mirror_late{mesh="m", host="h2", app="db", copy="1"}', values: '_ _ _ 0x12'}
    alert_rule_test:
      - {eval_time: 4m, alertname: GanglionMirrorLate}
      - eval_time: 5m
        alertname: GanglionMirrorLate
        exp_alerts:
          - exp_labels: {mesh: m, app: db, copy: "0", severity: warning}
            exp_annotations: {summary: 'The mirror of db/0 is late. See: ganglion why db/0'}
      - {eval_time: 6m, alertname: GanglionMirrorLate}
  - name: a late backup stays pending through an election, and then recovers
    interval: 30s
    input_series:
      - {series: 'ganglion_failure_gate_closed{mesh="m", host="h1"}', values: '0 0 stale'}
      - {series: 'ganglion_backup_late{mesh="m", host="h1", app="db", copy="0"}', values: '1 1 stale'}
      - {series: 'ganglion_failure_gate_closed{mesh="m", host="h2"}', values: '_ _ _ 0x12'}
      - {series: 'ganglion_backup_late{mesh="m", host="h2", app="db", copy="0"}', values: '_ _ _ 1x8 0x3'}
      - {series: 'ganglion_backup_late{mesh="m", host="h2", app="db", copy="1"}', values: '_ _ _ 0x12'}
    alert_rule_test:
      - {eval_time: 4m, alertname: GanglionBackupLate}
      - eval_time: 5m
        alertname: GanglionBackupLate
        exp_alerts:
          - exp_labels: {mesh: m, app: db, copy: "0", severity: warning}
            exp_annotations: {summary: 'The backup of db/0 has failed or is late. See: ganglion why db/0'}
      - {eval_time: 6m, alertname: GanglionBackupLate}
  - name: an app without a ready copy is critical in any state
    interval: 30s
    input_series:
      - {series: 'ganglion_app_state{mesh="m", app="db", state="held"}', values: 1x30}
      - {series: 'ganglion_app_copies_ready{mesh="m", app="db"}', values: 0x30}
      - {series: 'ganglion_app_copies_wanted{mesh="m", app="db"}', values: 1x30}
      - {series: 'ganglion_app_state{mesh="m", app="new", state="pending"}', values: 1x30}
      - {series: 'ganglion_app_copies_ready{mesh="m", app="new"}', values: 0x30}
      - {series: 'ganglion_app_copies_wanted{mesh="m", app="new"}', values: 1x30}
    alert_rule_test:
      - eval_time: 30s
        alertname: GanglionAppDown
        exp_alerts:
          - exp_labels: {mesh: m, app: db, severity: critical}
            exp_annotations: {summary: 'No copy of db is ready. See: ganglion why db'}
      - {eval_time: 9m, alertname: GanglionAppNotStarting}
      - eval_time: 10m
        alertname: GanglionAppNotStarting
        exp_alerts:
          - exp_labels: {mesh: m, app: new, severity: critical}
            exp_annotations: {summary: 'No copy of new has become ready. See: ganglion why new'}
  - name: the level of the leader decides, whatever the state is
    interval: 30s
    input_series:
      - {series: 'ganglion_app_state{mesh="m", app="db", state="rolling"}', values: 1x30}
      - {series: 'ganglion_app_level{mesh="m", app="db", level="critical"}', values: 1x30}
      - {series: 'ganglion_app_copies_ready{mesh="m", app="db"}', values: 0x30}
      - {series: 'ganglion_app_copies_wanted{mesh="m", app="db"}', values: 1x30}
      - {series: 'ganglion_app_state{mesh="m", app="job", state="degraded"}', values: 1x30}
      - {series: 'ganglion_app_level{mesh="m", app="job", level="warning"}', values: 1x30}
      - {series: 'ganglion_app_copies_ready{mesh="m", app="job"}', values: 0x30}
      - {series: 'ganglion_app_copies_wanted{mesh="m", app="job"}', values: 1x30}
    alert_rule_test:
      - eval_time: 30s
        alertname: GanglionAppDown
        exp_alerts:
          - exp_labels: {mesh: m, app: db, severity: critical}
            exp_annotations: {summary: 'No copy of db is ready. See: ganglion why db'}
      - {eval_time: 11m, alertname: GanglionAppNotStarting}
      - eval_time: 2m
        alertname: GanglionAppDegraded
        exp_alerts:
          - exp_labels: {mesh: m, app: db, severity: warning}
            exp_annotations: {summary: 'db is degraded. See: ganglion why db'}
          - exp_labels: {mesh: m, app: job, severity: warning}
            exp_annotations: {summary: 'job is degraded. See: ganglion why job'}
  - name: two leaders at once give one alert
    interval: 30s
    input_series:
      - {series: 'ganglion_app_state{mesh="m", host="h1", app="web", state="held"}', values: '1x9'}
      - {series: 'ganglion_host_alive{mesh="m", host="h1", member="h3"}', values: '0x9'}
      - {series: 'ganglion_host_alive{mesh="m", host="h1", member="h1"}', values: '1x9'}
      - {series: 'ganglion_failure_gate_closed{mesh="m", host="h1"}', values: '1x9'}
      - {series: 'ganglion_app_state{mesh="m", host="h2", app="web", state="held"}', values: '1x9'}
      - {series: 'ganglion_host_alive{mesh="m", host="h2", member="h3"}', values: '0x9'}
      - {series: 'ganglion_host_alive{mesh="m", host="h2", member="h1"}', values: '1x9'}
      - {series: 'ganglion_failure_gate_closed{mesh="m", host="h2"}', values: '1x9'}
    alert_rule_test:
      - eval_time: 2m
        alertname: GanglionRolloutHeld
        exp_alerts:
          - exp_labels: {mesh: m, app: web, severity: warning}
            exp_annotations: {summary: 'An update of web has failed and is halted. See: ganglion status web'}
      - eval_time: 2m
        alertname: GanglionHostLost
        exp_alerts:
          - exp_labels: {mesh: m, member: h3, severity: warning}
            exp_annotations: {summary: 'The leader has lost host h3. See: ganglion hosts'}
      - eval_time: 2m
        alertname: GanglionFailureGateClosed
        exp_alerts:
          - exp_labels: {mesh: m, severity: critical}
            exp_annotations: {summary: 'Too many hosts look unhealthy, so no copy is moved. See: ganglion hosts'}
  - name: one host is cut off, then the quorum is lost
    interval: 30s
    input_series:
      - {series: 'ganglion_has_leader{mesh="m", host="h1"}', values: '0x20'}
      - {series: 'ganglion_has_leader{mesh="m", host="h2"}', values: '1x11 0x9'}
    alert_rule_test:
      - {eval_time: 5m, alertname: GanglionNoLeader}
      - eval_time: 5m
        alertname: GanglionLeaderNotScraped
        exp_alerts:
          - exp_labels: {mesh: m, severity: warning}
            exp_annotations: {summary: 'Prometheus does not scrape the leader, so the alerts of apps are blind. Set http on all voters.'}
      - eval_time: 7m
        alertname: GanglionNoLeader
        exp_alerts:
          - exp_labels: {mesh: m, severity: critical}
            exp_annotations: {summary: 'No host reaches a leader, so nothing can be changed. See: ganglion status --local'}
      - {eval_time: 7m, alertname: GanglionLeaderNotScraped}
  - name: agents go down
    interval: 30s
    input_series:
      - {series: 'up{job="ganglion", mesh="m", host="h1"}', values: '0x20'}
      - {series: 'up{job="ganglion", mesh="m", host="h2"}', values: '1x5 0x15'}
      - {series: 'up{job="ganglion/web", mesh="m", host="h2"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 2m
        alertname: GanglionAgentDown
        exp_alerts:
          - exp_labels: {mesh: m, host: h1, job: ganglion, severity: warning}
            exp_annotations: {summary: 'The agent of h1 does not answer.'}
      - {eval_time: 2m, alertname: GanglionNoAgents}
      - eval_time: 5m
        alertname: GanglionNoAgents
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: 'Prometheus reaches no agent.'}
  - name: a host has troubles of its own
    interval: 30s
    input_series:
      - {series: 'ganglion_copy_restarts_total{mesh="m", host="h1", app="web", copy="0"}', values: '0+1x120'}
      - {series: 'ganglion_copy_restarts_total{mesh="m", host="h1", app="web", copy="1"}', values: '0 1x120'}
      - {series: 'ganglion_reflex_firings_total{mesh="m", host="h1", reflex="r", outcome="failed"}', values: '0 1x120'}
      - {series: 'ganglion_reflex_firings_total{mesh="m", host="h1", reflex="s", outcome="ok"}', values: '0+1x120'}
      - {series: 'ganglion_frozen{mesh="m", host="h1"}', values: '0x120'}
      - {series: 'ganglion_frozen_apps{mesh="m", host="h1"}', values: '1x120'}
      - {series: 'ganglion_events_unsent{mesh="m", host="h1"}', values: '3x120'}
      - {series: 'ganglion_live_held{mesh="m", host="h1", set="infra"}', values: '1x120'}
      - {series: 'ganglion_live_held{mesh="m", host="h1", set="well"}', values: '0x120'}
      - {series: 'ganglion_address_held{mesh="m", host="h1", address="10.0.0.10"}', values: '1 0x119'}
      - {series: 'ganglion_address_held{mesh="m", host="h1", address="10.0.0.11"}', values: '1 0 1x118'}
      - {series: 'ganglion_backup_chore_trouble{mesh="m", host="h1", target="nas", chore="check"}', values: '1x120'}
      - {series: 'ganglion_route_certificate_failing{mesh="m", host="h1", name="app.example.com"}', values: '1x120'}
      - {series: 'ganglion_backup_chore_trouble{mesh="m", host="h1", target="nas", chore="mesh"}', values: '0x120'}
      - {series: 'ganglion_certificate_expiry_timestamp_seconds{mesh="m", host="h1"}', values: '2592600x120'}
    alert_rule_test:
      - eval_time: 5m
        alertname: GanglionCopyRestarting
        exp_alerts:
          - exp_labels: {mesh: m, app: web, copy: "0", severity: warning}
            exp_annotations: {summary: 'web/0 restarts often. See: ganglion logs web'}
      - eval_time: 5m
        alertname: GanglionReflexFailing
        exp_alerts:
          - exp_labels: {mesh: m, host: h1, reflex: r, severity: warning}
            exp_annotations: {summary: 'An action of reflex r has failed on h1. See: ganglion events'}
      - {eval_time: 20m, alertname: GanglionReflexFailing}
      - eval_time: 5m
        alertname: GanglionLiveProgramHeld
        exp_alerts:
          - exp_labels: {mesh: m, set: infra, severity: warning}
            exp_annotations: {summary: 'Live program infra is held. See: ganglion live show infra'}
      - {eval_time: 30s, alertname: GanglionAddressNotHeld}
      - eval_time: 2m
        alertname: GanglionAddressNotHeld
        exp_alerts:
          - exp_labels: {mesh: m, address: 10.0.0.10, severity: critical}
            exp_annotations: {summary: 'No host holds the address 10.0.0.10. See: ganglion status'}
      - {eval_time: 29m, alertname: GanglionBackupChoreFailing}
      - eval_time: 30m
        alertname: GanglionBackupChoreFailing
        exp_alerts:
          - exp_labels: {mesh: m, target: nas, chore: check, severity: warning}
            exp_annotations: {summary: 'The chore check of backup target nas fails or is late. See: ganglion backup list'}
      - {eval_time: 29m, alertname: GanglionRouteCertificateFailing}
      - eval_time: 30m
        alertname: GanglionRouteCertificateFailing
        exp_alerts:
          - exp_labels: {mesh: m, name: app.example.com, severity: warning}
            exp_annotations: {summary: 'app.example.com gets no new certificate. See: ganglion routes'}
      - {eval_time: 59m, alertname: GanglionFrozen}
      - eval_time: 1h
        alertname: GanglionFrozen
        exp_alerts:
          - exp_labels: {mesh: m, severity: warning}
            exp_annotations: {summary: 'A freeze has lasted for an hour. To end it: ganglion thaw'}
      - eval_time: 15m
        alertname: GanglionEventsUnsent
        exp_alerts:
          - exp_labels: {mesh: m, host: h1, severity: warning}
            exp_annotations: {summary: 'The events of h1 do not reach NATS.'}
      - {eval_time: 5m, alertname: GanglionCertificateExpiring}
      - eval_time: 15m
        alertname: GanglionCertificateExpiring
        exp_alerts:
          - exp_labels: {mesh: m, host: h1, severity: warning}
            exp_annotations: {summary: 'The certificate of h1 expires within 30 days.'}
  - name: requests fail over all hosts and versions; a low share and a single error are quiet
    interval: 1m
    input_series:
      - {series: 'ganglion_ingress_requests_total{mesh="m", host="h1", app="web", version="a", code="200"}', values: '0+90x10'}
      - {series: 'ganglion_ingress_requests_total{mesh="m", host="h2", app="web", version="b", code="502"}', values: '0+10x10'}
      - {series: 'ganglion_ingress_requests_total{mesh="m", host="h1", app="api", version="a", code="200"}', values: '0+990x10'}
      - {series: 'ganglion_ingress_requests_total{mesh="m", host="h1", app="api", version="a", code="500"}', values: '0+10x10'}
      - {series: 'ganglion_ingress_requests_total{mesh="m", host="h1", app="rare", version="a", code="500"}', values: '0+0.5x10'}
    alert_rule_test:
      - {eval_time: 5m, alertname: GanglionRequestsFailing}
      - eval_time: 8m
        alertname: GanglionRequestsFailing
        exp_alerts:
          - exp_labels: {mesh: m, app: web, severity: warning}
            exp_annotations: {summary: 'More than 5 % of the requests to web end with status 5xx. See: ganglion logs web'}
  - name: a steady app whose requests fail is critical, and neither down nor degraded
    interval: 30s
    input_series:
      - {series: 'ganglion_app_state{mesh="m", app="web", state="steady"}', values: '1x12'}
      - {series: 'ganglion_app_level{mesh="m", app="web", level="critical"}', values: '1x12'}
      - {series: 'ganglion_app_copies_ready{mesh="m", app="web"}', values: '2x12'}
      - {series: 'ganglion_trouble{mesh="m", kind="requests-fail", level="critical", app="web", subject="web"}', values: '1x12'}
      - {series: 'ganglion_trouble{mesh="m", kind="host-disk", level="warning", subject="h1"}', values: '1x12'}
      - {series: 'ganglion_trouble{mesh="m", kind="host-lost", level="warning", subject="h2"}', values: '1x12'}
    alert_rule_test:
      - {eval_time: 5m, alertname: GanglionAppDown}
      - {eval_time: 5m, alertname: GanglionAppDegraded}
      - eval_time: 1m
        alertname: GanglionTroubleCritical
        exp_alerts:
          - exp_labels: {mesh: m, kind: requests-fail, app: web, subject: web, severity: critical}
            exp_annotations: {summary: 'requests-fail web. See: ganglion status --check'}
      - eval_time: 5m
        alertname: GanglionTroubleWarning
        exp_alerts:
          - exp_labels: {mesh: m, kind: host-disk, subject: h1, severity: warning}
            exp_annotations: {summary: 'host-disk h1. See: ganglion status --check=warning'}
