# Alerts for ganglion; see /usr/share/doc/ganglion/metrics.md. They need the labels job, mesh and
# host, which the target list of an agent gives.
groups:
  - name: ganglion-mesh
    rules:
      # Only the leader has the series of apps and of the mesh, so they pause during an election.
      # For up to two minutes of such a pause, the alerts of this group keep their state.
      - record: mesh:ganglion_between_leaders:max
        expr: |
          max by (mesh) (last_over_time(ganglion_failure_gate_closed[2m]))
          unless on (mesh) ganglion_failure_gate_closed

      # The level of each app, as the dashboard shows it. A leader of release 0.2 has no such series,
      # so the rule derives the level from the state there.
      - record: mesh_app:ganglion_app_level:max
        expr: |
          max by (mesh, app, level) (
            ganglion_app_level
            or on (mesh, app) label_replace(
              ganglion_app_state{state=~"degraded|held"}
              and ignoring (state) (ganglion_app_copies_ready == 0 and ganglion_app_copies_wanted > 0),
              "level", "critical", "", "")
            or on (mesh, app) label_replace(ganglion_app_state{state=~"degraded|held"}, "level", "warning", "", "")
          )

      - alert: GanglionAppDown
        expr: |
          max by (mesh, app) (
            mesh_app:ganglion_app_level:max{level="critical"}
            unless on (mesh, app) (ganglion_app_copies_ready > 0 or ganglion_app_copies_wanted == 0)
            or ALERTS{alertname="GanglionAppDown"} and on (mesh) mesh:ganglion_between_leaders:max
          )
        for: 5s # with the usual intervals: at two evaluations in a row
        labels:
          severity: critical
        annotations:
          summary: 'No copy of {{ $labels.app }} is ready. See: ganglion why {{ $labels.app }}'

      - alert: GanglionAddressNotHeld
        expr: |
          max by (mesh, address) (
            ganglion_address_held == 0
            or ALERTS{alertname="GanglionAddressNotHeld"} and on (mesh) mesh:ganglion_between_leaders:max
          )
        for: 30s # longer than the move from a lost host
        labels:
          severity: critical
        annotations:
          summary: 'No host holds the address {{ $labels.address }}. See: ganglion status'

      - alert: GanglionAppNotStarting
        expr: |
          max by (mesh, app) (
            ganglion_app_state{state=~"pending|rolling"}
            and ignoring (state) (ganglion_app_copies_ready == 0 and ganglion_app_copies_wanted > 0)
            unless on (mesh, app) mesh_app:ganglion_app_level:max{level="critical"}
            or ALERTS{alertname="GanglionAppNotStarting"} and on (mesh) mesh:ganglion_between_leaders:max
          )
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: 'No copy of {{ $labels.app }} has become ready. See: ganglion why {{ $labels.app }}'

      - alert: GanglionAppDegraded
        expr: |
          max by (mesh, app) (
            mesh_app:ganglion_app_level:max{level=~"warning|critical"}
            unless on (mesh, app) ganglion_app_state{state=~"held|steady|stopped"}
            or ALERTS{alertname="GanglionAppDegraded"} and on (mesh) mesh:ganglion_between_leaders:max
          )
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.app }} is degraded. See: ganglion why {{ $labels.app }}'

      - alert: GanglionRolloutHeld
        expr: |
          max by (mesh, app) (
            ganglion_app_state{state="held"}
            or ALERTS{alertname="GanglionRolloutHeld"} and on (mesh) mesh:ganglion_between_leaders:max
          )
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'An update of {{ $labels.app }} has failed and is halted. See: ganglion status {{ $labels.app }}'

      - alert: GanglionMirrorLate
        expr: |
          max by (mesh, app, copy) (
            ganglion_mirror_late == 1
            or ALERTS{alertname="GanglionMirrorLate"} and on (mesh) mesh:ganglion_between_leaders:max
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The mirror of {{ $labels.app }}/{{ $labels.copy }} is late. See: ganglion why {{ $labels.app }}/{{ $labels.copy }}'

      - alert: GanglionBackupLate
        expr: |
          max by (mesh, app, copy) (
            ganglion_backup_late == 1
            or ALERTS{alertname="GanglionBackupLate"} and on (mesh) mesh:ganglion_between_leaders:max
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The backup of {{ $labels.app }}/{{ $labels.copy }} has failed or is late. See: ganglion why {{ $labels.app }}/{{ $labels.copy }}'

      - alert: GanglionHostLost
        expr: |
          max by (mesh, member) (
            ganglion_host_alive == 0
            or ALERTS{alertname="GanglionHostLost"} and on (mesh) mesh:ganglion_between_leaders:max
          )
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'The leader has lost host {{ $labels.member }}. See: ganglion hosts'

      - alert: GanglionFailureGateClosed
        expr: |
          max by (mesh) (
            ganglion_failure_gate_closed == 1
            or ALERTS{alertname="GanglionFailureGateClosed"} and on (mesh) mesh:ganglion_between_leaders:max
          )
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: 'Too many hosts look unhealthy, so no copy is moved. See: ganglion hosts'

      # The kinds of docs/troubles.md that have no alert of their level above or below.
      - alert: GanglionTroubleCritical
        expr: |
          max by (mesh, kind, app, subject) (
            ganglion_trouble{level="critical", kind!~"app-down|address-unheld|gate-shut"}
            or ALERTS{alertname="GanglionTroubleCritical"} and on (mesh) mesh:ganglion_between_leaders:max
          )
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.kind }} {{ $labels.subject }}. See: ganglion status --check'

      - alert: GanglionTroubleWarning
        expr: |
          max by (mesh, kind, app, subject) (
            ganglion_trouble{level="warning", kind!~"host-lost|frozen|live-held|target-check|app-.*|version-.*|job-.*|rolling-back|requests-fail|no-certificate|certificate-renewal|mirror-.*|.*backup-late"}
            or ALERTS{alertname="GanglionTroubleWarning"} and on (mesh) mesh:ganglion_between_leaders:max
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.kind }} {{ $labels.subject }}. See: ganglion status --check=warning'

  - name: ganglion-hosts
    rules:
      - alert: GanglionNoLeader
        expr: max by (mesh) (ganglion_has_leader) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'No host reaches a leader, so nothing can be changed. See: ganglion status --local'

      - alert: GanglionLeaderNotScraped
        expr: max by (mesh) (ganglion_has_leader) == 1 unless on (mesh) ganglion_failure_gate_closed
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Prometheus does not scrape the leader, so the alerts of apps are blind. Set http on all voters.'

      - alert: GanglionAgentDown
        expr: up{job="ganglion"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'The agent of {{ $labels.host }} does not answer.'

      - alert: GanglionNoAgents
        expr: absent(up{job="ganglion"} == 1)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: 'Prometheus reaches no agent.'

      - alert: GanglionCopyRestarting
        expr: sum by (mesh, app, copy) (increase(ganglion_copy_restarts_total[15m])) > 5
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.app }}/{{ $labels.copy }} restarts often. See: ganglion logs {{ $labels.app }}'

      - alert: GanglionRequestsFailing
        expr: |
          sum by (mesh, app) (rate(ganglion_ingress_requests_total{code=~"5.."}[5m]))
          > 0.05 * sum by (mesh, app) (rate(ganglion_ingress_requests_total[5m]))
          and sum by (mesh, app) (increase(ganglion_ingress_requests_total{code=~"5.."}[5m])) >= 5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'More than 5 % of the requests to {{ $labels.app }} end with status 5xx. See: ganglion logs {{ $labels.app }}'

      - alert: GanglionReflexFailing
        expr: sum by (mesh, host, app, reflex) (increase(ganglion_reflex_firings_total{outcome="failed"}[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: 'An action of reflex {{ $labels.reflex }} has failed on {{ $labels.host }}. See: ganglion events'

      - alert: GanglionLiveProgramHeld
        expr: max by (mesh, set) (ganglion_live_held) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Live program {{ $labels.set }} is held. See: ganglion live show {{ $labels.set }}'

      - alert: GanglionBackupChoreFailing
        expr: |
          max by (mesh, target, chore) (
            ganglion_backup_chore_trouble == 1
            or ALERTS{alertname="GanglionBackupChoreFailing"} and on (mesh) mesh:ganglion_between_leaders:max
          )
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: 'The chore {{ $labels.chore }} of backup target {{ $labels.target }} fails or is late. See: ganglion backup list'

      - alert: GanglionRouteCertificateFailing
        expr: |
          max by (mesh, name) (
            ganglion_route_certificate_failing == 1
            or ALERTS{alertname="GanglionRouteCertificateFailing"} and on (mesh) mesh:ganglion_between_leaders:max
          )
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.name }} gets no new certificate. See: ganglion routes'

      - alert: GanglionFrozen
        expr: max by (mesh) (ganglion_frozen + ganglion_frozen_apps) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: 'A freeze has lasted for an hour. To end it: ganglion thaw'

      - alert: GanglionEventsUnsent
        expr: ganglion_events_unsent > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'The events of {{ $labels.host }} do not reach NATS.'

      - alert: GanglionCertificateExpiring
        expr: ganglion_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels:
          severity: warning
        annotations:
          summary: 'The certificate of {{ $labels.host }} expires within 30 days.'
