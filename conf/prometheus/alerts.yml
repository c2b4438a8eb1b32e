# Prometheus alert rules over the raw metrics of all services, for a site without the web UI. A site with it uses
# web-alerts.yml instead. The rules need the job names of prometheus.yml.
# The rules of a service that is not scraped never fire.
groups:
  - name: coordinatool-hsm
    rules:
      - alert: HsmDaemonDown
        expr: up{job=~"coordinatool-hsm.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The HSM daemon on {{ $labels.instance }} does not respond.
          description: Run `systemctl status 'coordinatool@*'` on that host.
      - alert: HsmNoActiveDaemon
        expr: count by (job) (up{job=~"coordinatool-hsm.*"}) unless count by (job) (lustre_hsm_locked)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No HSM daemon of {{ $labels.job }} is serving, so restores wait.
          description: Run `ctool status`.
      - alert: HsmNoStandby
        expr: lustre_hsm_failover_healthy_standbys == 0 and lustre_hsm_failover_active == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: No standby can replace the HSM daemon on {{ $labels.instance }}.
          description: Run `ctool hsm status`.
      - alert: HsmCopiesMissing
        expr: lustre_hsm_missing_copies > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value }} released files have no copy in the archive.
          description: Run `ctool request failed`.
      - alert: HsmCopiesDamaged
        expr: increase(lustre_hsm_mover_checksum_failures_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: The mover {{ $labels.mover }} has found damaged copies.
          description: Run `ctool copy verify` on the file system.
      - alert: HsmArchivePaused
        expr: lustre_hsm_archive_paused == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No mover can write to archive {{ $labels.archive }} (errno {{ $labels.errno }}).
          description: Repair the archive, and run `ctool hsm status`.
      - alert: HsmRequestsWithoutMover
        expr: lustre_hsm_stranded > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value }} HSM requests have no eligible mover.
          description: Run `ctool mover list`.
      - alert: HsmRestoresSlow
        expr: lustre_hsm_oldest_seconds{action="RESTORE"} > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A restore from archive {{ $labels.archive }} has waited for over an hour.
          description: Run `ctool hsm top`.
      - alert: HsmRequestsFailed
        expr: lustre_hsm_dead_letters > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value }} HSM requests have failed.
          description: Run `ctool request failed`.
      - alert: HsmStoreFull
        expr: lustre_hsm_store_full == 1 or lustre_hsm_unpersisted > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The store of the HSM daemon on {{ $labels.instance }} is full, so a restart loses requests.
          description: Free space on its disk, or in redis.
      - alert: HsmStoreDegraded
        expr: lustre_hsm_store_trouble == 1 or lustre_hsm_store_behind == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The store of the HSM daemon on {{ $labels.instance }} is unreachable or too slow.
          description: Run `ctool doctor`.
      - alert: HsmRedisAtRisk
        expr: lustre_hsm_store_warnings > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The redis of the HSM daemon on {{ $labels.instance }} has an unsafe setting, or lacks a replica or Sentinel.
          description: Run `ctool hsm status`.
      - alert: HsmMdtNotResponding
        expr: min_over_time(lustre_hsm_pending_ends[10m]) > 0 and rate(lustre_hsm_forgotten_total[10m]) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: An MDT accepts no results from the HSM daemon on {{ $labels.instance }}.
          description: Run `ctool doctor`.
      - alert: HsmLocked
        expr: lustre_hsm_locked > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The HSM daemon on {{ $labels.instance }} has dispatched no request for an hour.
          description: Run `ctool hsm unlock` when the maintenance is done.
      - alert: MoverDisconnected
        expr: >-
          lustre_hsm_mover_state{state="connected"} == 0 unless ignoring (state)
          lustre_hsm_mover_state{state="drained"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The mover {{ $labels.mover }} is disconnected.
          description: Start its unit, or run `ctool mover drain` for it.
      - alert: MoverQuarantined
        expr: lustre_hsm_mover_state{state="quarantined"} == 1
        labels: {severity: warning}
        annotations:
          summary: The mover {{ $labels.mover }} has failed too often.
          description: Read its log, and run `ctool mover unquarantine` for it.
      - alert: MoverDestinationUnavailable
        expr: lustre_hsm_mover_unavailable_destinations > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The mover {{ $labels.mover }} cannot use a directory or a bucket.
          description: Run `ctool mover list`.

  - name: coordinatool-policy
    rules:
      - alert: PolicyEngineDown
        expr: up{job=~"coordinatool-policy.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The policy engine on {{ $labels.instance }} does not respond.
          description: Run `systemctl status 'coordinatool-policy*'` on that host.
      - alert: PolicyNoActiveEngine
        expr: >-
          count by (job) (up{job=~"coordinatool-policy.*"}) unless count by (job) (lustre_policy_active ==
          1)
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: No policy engine of {{ $labels.job }} is active, so the changelogs fill the MDTs.
          description: Run `ctool policy status`.
      - alert: PolicyError
        expr: lustre_policy_alert{severity="error"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The policy engine on {{ $labels.instance }} reports {{ $labels.kind }}.
          description: Run `ctool policy status`.
      - alert: PolicyWarning
        expr: lustre_policy_alert{severity="warning"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The policy engine on {{ $labels.instance }} reports {{ $labels.kind }}.
          description: Run `ctool policy status`.

  - name: coordinatool-ha
    rules:
      - alert: HaManagerDown
        expr: up{job=~"coordinatool-ha.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The HA manager on {{ $labels.instance }} does not respond.
          description: Run `systemctl status coordinatool-ha` on that host.
      - alert: HaNoLeader
        expr: count by (job) (up{job=~"coordinatool-ha.*"}) unless count by (job) (lustre_ha_leader == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No HA manager of {{ $labels.job }} is the leader, so no target fails over.
          description: Run `ctool status`.
      - alert: HaNotManaging
        expr: lustre_ha_managed == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The HA manager on {{ $labels.instance }} only observes, so no target fails over.
          description: Run `ctool doctor`.
      - alert: HaGroupNotRunning
        expr: max without (host) (lustre_ha_group_running) == 0 unless on (job, group) lustre_ha_resource_stopped == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The resource group {{ $labels.group }} is not running.
          description: Run `ctool ha status`.
      - alert: HaAgentDisconnected
        expr: lustre_ha_host_connected == 0 and lustre_ha_host_active == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The agent on {{ $labels.host }} is not connected.
          description: Run `ctool ha status`.
      - alert: HaCritical
        expr: lustre_ha_active_alerts{severity="critical"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The HA manager reports {{ $labels.kind }} for {{ $labels.subject }}.
          description: Run `ctool ha status`.
      - alert: HaWarning
        expr: lustre_ha_active_alerts{severity="warning"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The HA manager reports {{ $labels.kind }} for {{ $labels.subject }}.
          description: Run `ctool ha status`.

  - name: coordinatool-observer
    rules:
      - alert: ObserverDown
        expr: up{job=~"coordinatool-observer.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The observer on {{ $labels.instance }} does not respond.
          description: Run `systemctl status coordinatool-observer` on that host.
      - alert: ObserverSourceFailing
        expr: coordinatool_observer_failing == 1 or coordinatool_observer_reading_seconds > 60
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The observer on {{ $labels.instance }} cannot read the source {{ $labels.source }}.
          description: Read `journalctl -u coordinatool-observer` on that host.
      - alert: LustreUnhealthy
        expr: lustre_health_healthy == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Lustre on {{ $labels.instance }} is not healthy.
          description: Read the kernel log of that server.
      - alert: LustreTargetMissing
        expr: >-
          count by (target) (last_over_time(lustre_capacity_kilobytes{component=~"mdt|ost"}[1d]))
          unless on (target) lustre_capacity_kilobytes
          unless on (target) label_replace(lustre_ha_resource_stopped == 1, "target", "$1", "resource", "(.*)")
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No observer reports {{ $labels.target }} as mounted.
          description: Run `ctool status`, and `lfs check servers` on a client.
      - alert: LustreRecoveryStuck
        expr: recovery_status >= 2 <= 4
        for: 20m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.target }} has been in recovery for 20 minutes.
          description: Run `lctl get_param *.*.recovery_status` on its server.
      - alert: LustreTargetFull
        expr: lustre_available_kilobytes / lustre_capacity_kilobytes < 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.target }} has less than 5% free space.
          description: Release, migrate or delete files.
      - alert: LustreInodesLow
        expr: lustre_inodes_free / lustre_inodes_maximum < 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.target }} has less than 5% free inodes.
          description: Run `ctool du --by user`.
      - alert: LustreTargetFilling
        expr: >-
          lustre_available_kilobytes / lustre_capacity_kilobytes >= 0.05 < 0.1
          or lustre_inodes_free / lustre_inodes_maximum >= 0.05 < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.target }} has less than 10% free space or inodes.
          description: Release, migrate or delete files.
      - alert: LustreTargetExhausted
        expr: >-
          lustre_available_kilobytes / lustre_capacity_kilobytes <= 0.02
          or lustre_inodes_free / lustre_inodes_maximum <= 0.02
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.target }} has almost no free space or inodes, so writes will fail.
          description: Release, migrate or delete files.
      - alert: LustreProbeFailing
        expr: coordinatool_probe_success == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The client {{ $labels.instance }} cannot write to {{ $labels.target }}.
          description: Run `ctool status`.
      - alert: StorageDegraded
        expr: coordinatool_storage_state == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The {{ $labels.kind }} {{ $labels.id }} on {{ $labels.instance }} is degraded.
          description: Repair or replace it.
      - alert: StorageRedundancyLost
        expr: coordinatool_storage_state == 2 and on (instance, source) coordinatool_storage_outages == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The {{ $labels.kind }} {{ $labels.id }} on {{ $labels.instance }} has failed, but all targets work.
          description: Repair or replace it.
      - alert: StorageFailed
        expr: coordinatool_storage_state == 2 unless on (instance, source) coordinatool_storage_outages == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The {{ $labels.kind }} {{ $labels.id }} on {{ $labels.instance }} has failed.
          description: Repair or replace it.

  - name: coordinatool-web
    rules:
      - alert: WebUiDown
        expr: up{job=~"coordinatool-web.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The web UI on {{ $labels.instance }} does not respond, and sends no notifications.
          description: Run `systemctl status coordinatool-web` on that host.
      - alert: WebUiCriticalIncident
        expr: coordinatool_web_incidents{severity="critical"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The web UI shows {{ $value }} critical incidents.
          description: Open its page Incidents.
