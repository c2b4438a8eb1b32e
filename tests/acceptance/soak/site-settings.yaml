# The keys that the soak test needs in /etc/coordinatool/site.yaml. Replace /archive and cl1 with yours.

# lhsmtool_posix has the archive id 2 and the directory /archive/posix, because it must not share an archive.
archive: /archive/native

ha:
  cluster:
    manage: true
    # By default, a fenced server stays off, and is not fenced again until an operator resets it.
    power_on_after_fence: true
    fence_attempts: {count: 10, window: 10m}

hsm:
  # lhsmtool_posix runs beside coordinatool-mover, with the same certificate and another id.
  bind_ids: off
  # With the defaults, the requests of a lost mover would wait for ten minutes.
  lease_ms: 18000
  client_grace_ms: 30000
  failover_timeout_ms: 6000
  archive_trash_sec: 120

policy:
  changelog_user: cl1
  catalog_interval: 30s
  rules:
    - {name: soak-native, action: archive, when: path under "soak/native", archive_id: 1, quiet: 2s, every: 5s}
    - {name: soak-posix, action: archive, when: path under "soak/posix", archive_id: 2, quiet: 2s, every: 5s}
    - name: soak-release
      action: release
      when: path under ("soak/native", "soak/posix") and last_access > 5s
      every: 5s
      limits: {max_share: 100%}
    - {name: soak-remove, action: remove, when: path under "soak", grace: 20s, every: 15s, limits: {max_share: 100%}}
    # An MDT can ignore a read for 60 seconds (`atime_diff`), so the notice must not be shorter.
    - name: soak-purge
      action: purge
      when: path under "soak/scratch"
      age: 60s
      notice: 60s
      quarantine: 30s
      every: 15s
      limits: {max_share: 100%}
