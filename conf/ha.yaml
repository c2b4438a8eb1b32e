# High availability of a small Lustre file system: two metadata and two object
# storage servers. A sample in which every key is there once; see
# coordinatool-ha.yaml(5). Check a file with
#     coordinatool-client ha validate FILE
#
# Durations: 500ms, 30s, 2m, 1h30m, 1d; a plain number counts seconds. A file of
# HALO (/etc/halo/halo.conf) is one of these as well, without the optional keys.

# What holds for the cluster. All of it is optional; except where it says so,
# these are the defaults.
cluster:
  name: lustre                  # agents of a cluster of another name refuse
  manage: false                 # only observe (default: as the command line says)
  heartbeat_interval: 1s
  detection_time: 8s            # a host that is silent for so long is lost
  fresh_time: 4s                # a start refers to a heartbeat no older than this
  agent_grace: 30s              # agent gone, but the kernel still answers
  startup_fencing: false        # fence hosts that this manager has never seen
  fence_attempts:               # not the default, which is HALO's: once
    count: 3
    window: 1h
  power_on_after_fence: false
  fence_monitor_interval: 5m    # do the fence devices work? 0: do not ask
  monitor_interval: 5s
  monitor: {failures: 2}        # looks in a row that fail before anything is stopped
  lustre_order: true            # MGS, MDT0000, other MDTs, OSTs
  check_service_nodes: true     # no failover to a host on which clients do not look
  shutdown_wait: 0s             # groups of a rebooted server wait so long for it
  failback_after: 10m           # auto_failback only to a host that stays well
  leave_after: 30s              # a preferred clone is down so long: groups leave
  unfinished_limit: 1m          # an operation that does not end: fence the host
  proof_age: 5s
  blast_radius: 25              # per cent of the hosts lost at once: no fencing
  web: read                     # what a page may at the API: or operate, administer
  barred: []                    # names of certificates that the API refuses
  # Several managers share the state in etcd.
  #etcd: [https://mgmt1:2379, https://mgmt2:2379, https://mgmt3:2379]
  #etcd_certificate: /etc/coordinatool/etcd/manager.crt
  #etcd_lease: 5s

hosts:
# HALO's way: powerman, redfish, fence_test, or the name of any fence agent.
- hostname: mds1
  fence_agent: powerman
- hostname: mds2:8000           # HALO's place for the port
  fence_agent: fence_ipmilan
  fence_parameters:
    ip: mds2-bmc
    username: fence
    password_script: /etc/coordinatool/bmc-password

# Several devices, best first: its BMC, then both of its outlets together.
# fence_kdump may come before them: it gives a server that crashed its timeout
# to write a dump.
- hostname: oss1
  address: 10.1.0.11            # where its agent listens; default: the name
  port: 8000
  fencing:
  - agent: fence_ipmilan
    parameters: {ip: oss1-bmc, username: fence, lanplus: true}
    secrets:                    # files that only root may read
      password: /etc/coordinatool/secrets/bmc
    timeout: 60s                # of one call
    delay: 0s                   # before the first off
    attempts: 2                 # before the next level
  - - {agent: fence_apc_snmp, plug: 11, parameters: {ip: pdu1}, secrets: {community: /etc/coordinatool/secrets/pdu}}
    - {agent: fence_apc_snmp, plug: 11, parameters: {ip: pdu2}, secrets: {community: /etc/coordinatool/secrets/pdu}}
- hostname: oss2
  fencing:
  - agent: fence_ipmilan
    parameters: {ip: oss2-bmc, username: fence, lanplus: true}
    secrets: {password: /etc/coordinatool/secrets/bmc}
  # A hardware watchdog resets it when it is cut off for so long. Needs one;
  # the default is never.
  self_protection: 20s

resources:
- name: mgs
  kind: lustre/Lustre           # provider/type below resource.d
  # As the kernel calls it: no link below /dev/disk, not /dev/VG/LV.
  parameters: {target: /dev/mapper/mgs, mountpoint: /mnt/mgs}
  dependents: [mdt0]            # started after this one, stopped before it
- name: mdt0
  kind: lustre/Lustre
  parameters: {target: /dev/mapper/mdt0, mountpoint: /mnt/mdt0}
  dependents: []
- name: pool1
  kind: heartbeat/ZFS
  parameters: {pool: pool1}
  dependents: [ost0, ost1]
- name: ost0
  kind: lustre/Lustre
  parameters: {target: pool1/ost0, mountpoint: /mnt/ost0}
  dependents: []
  # Where these are missing, the resource agent's meta-data say.
  operations:
    start: {timeout: 10m}       # a first mount after a crash may take long
    stop: {timeout: 5m}
    monitor: {timeout: 1m, interval: 20s, depth: 0, failures: 3}
  failures:
    retries: 3                  # restarts in place, then another host
    threshold: 20               # then it stays stopped until it is cleared; the default is never
    window: 1h
- name: ost1
  kind: lustre/Lustre
  parameters: {target: pool1/ost1, mountpoint: /mnt/ost1}
  dependents: []
- name: lnet
  kind: lnet                    # runs while LNet works; also exec, systemd:UNIT
  parameters: {peers: 10.2.0.1@o2ib 10.2.0.2@o2ib}

resource_groups:
- root: mgs                     # it and all below it; the group has its name
  home_host: mds1
  failover_hosts: [mds2]        # any number, best first
- root: pool1
  home_host: oss1
  failover_hosts: [oss2]
  auto_failback: false          # true: goes home by itself
  after: [mgs]                  # starts when that group runs, wherever
  prefers: [lnet]               # hosts where this clone runs
# Processes, on whichever host passes the test.
#- name: policy
#  hosts: any
#  apart_from: [mgs]            # or together_with: mgs
#  test: mountpoint /mnt/lustre
#  test_interval: 1m
#  test_timeout: 1m
#  level: start
#  processes:
#  - {name: engine, mode: respawn, levels: [start], command: exec policy-engine}

# What runs on several hosts at once: never storage.
clones:
- root: lnet
  hosts: ['oss[1-2]']           # default: all

# Lustre file systems as wholes. Mostly each has a file of its own, ha.d/NAME.yaml
# beside this one: see scratch.yaml.sample.
file_systems: []

# Who is told of alerts, groups that run elsewhere than before, and fencing. The
# default is nobody.
notify:
- mail: [root@localhost]        # through sendmail; several things share a mail
  from: coordinatool@localhost
  sendmail: /usr/sbin/sendmail
  about: [alerts, failovers, fencing]
  severity: warning             # critical: only what is down or in doubt
  per_hour: 20
- webhook: http://localhost:9095/ha   # what Alertmanager sends to its webhooks
  secrets:                      # the header; `webhook` may be in a file as well
    authorization: /etc/coordinatool/secrets/webhook
- program: [/usr/local/sbin/page, storage]  # reads the same
