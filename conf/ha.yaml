# High availability for a small Lustre file system with two metadata servers
# and two object storage servers. This sample shows every key; see
# coordinatool-ha.yaml(5). To check a file, run:
#     ctool ha validate FILE
#
# Durations are written as 500ms, 30s, 2m, 1h30m or 1d; a plain number means
# seconds. A HALO configuration (/etc/halo/halo.conf) is also valid: it has the
# same format, without the optional keys.

# Cluster-wide settings. All are optional. The values shown are the defaults,
# unless a comment names another default.
cluster:
  name: lustre                  # agents reject a manager with another cluster name
  manage: false                 # false: only monitor (default: set by --manage-resources)
  heartbeat_interval: 1s
  detection_time: 8s            # a host without a heartbeat for this long is lost
  fresh_time: 4s                # a start requires a heartbeat at most this old
  agent_grace: 30s              # time until a running host without an agent is lost
  startup_fencing: false        # fence hosts that this manager has never seen
  fence_attempts:               # automatic fencings per host; default: once, as in HALO
    count: 3
    window: 1h
  power_on_after_fence: false
  fence_monitor_interval: 5m    # interval of fence device checks; 0 disables them
  monitor_interval: 5s
  monitor: {failures: 2}        # consecutive failed monitors before a resource is stopped
  lustre_order: true            # start order: MGS, MDT0000, other MDTs, OSTs
  check_service_nodes: true     # fail over only to hosts whose NIDs the clients try
  shutdown_wait: 0s             # how long groups wait for their rebooting server
  failback_after: 10m           # auto_failback waits until the host is healthy this long
  leave_after: 30s              # groups move once a preferred clone is down this long
  unfinished_limit: 1m          # fence if an operation still runs this long after its timeout
  proof_age: 5s                 # maximum age of the proofs that a start needs
  blast_radius: 25              # no fencing if more than this % of hosts are lost at once
  web: read                     # highest role of the web UI: viewer, operator or admin
                                # (aliases: read, operate, administer)
  barred: []                    # certificate names that the API rejects
  # For several managers, which share their state in etcd:
  #etcd: [https://mgmt1:2379, https://mgmt2:2379, https://mgmt3:2379]
  #etcd_certificate: /etc/coordinatool/etcd/manager.crt
  #etcd_user: coordinatool
  #etcd_password_file: /etc/coordinatool/etcd/password
  #etcd_lease: 5s

hosts:
# HALO's syntax: powerman, redfish, fence_test, or the name of any fence agent.
- hostname: mds1
  fence_agent: powerman
- hostname: mds2:8000           # HALO's syntax for the agent's port
  fence_agent: fence_ipmilan
  fence_parameters:
    ip: mds2-bmc
    username: fence
    password_script: /etc/coordinatool/bmc-password

# Several fencing levels, tried in order: first the BMC, then both power
# outlets together. fence_kdump can be listed before them, to give a crashed
# server time (the device's timeout) to write a crash dump.
- hostname: oss1
  address: 10.1.0.11            # the agent's address; default: the host name
  port: 8000
  fencing:
  - agent: fence_ipmilan
    parameters: {ip: oss1-bmc, username: fence, lanplus: true}
    secrets:                    # files that only root can read
      password: /etc/coordinatool/secrets/bmc
    timeout: 60s                # for each call of the fence agent
    delay: 0s                   # before the first power-off
    attempts: 2                 # before the next level is tried
  - - {agent: fence_apc_snmp, plug: 11, parameters: {ip: pdu1}, secrets: {community: /etc/coordinatool/secrets/pdu}}
    - {agent: fence_apc_snmp, plug: 11, parameters: {ip: pdu2}, secrets: {community: /etc/coordinatool/secrets/pdu}}
- hostname: oss2
  fencing:
  - agent: fence_ipmilan
    parameters: {ip: oss2-bmc, username: fence, lanplus: true}
    secrets: {password: /etc/coordinatool/secrets/bmc}
  # A hardware watchdog resets the host if it is cut off from the manager for
  # this long. This requires a watchdog device. Default: disabled.
  self_protection: 20s

resources:
- name: mgs
  kind: lustre/Lustre           # provider/type under the OCF resource.d directory
  # Use the kernel's name of the device, not a link under /dev/disk or
  # /dev/VG/LV.
  parameters: {target: /dev/mapper/mgs, mountpoint: /mnt/mgs}
  dependents: [mdt0]            # started after this resource, stopped before it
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
  # Values that are omitted here come from the resource agent's metadata.
  operations:
    start: {timeout: 10m}       # the first mount after a crash can be slow
    stop: {timeout: 5m}
    monitor: {timeout: 1m, interval: 20s, depth: 0, failures: 3}
  failures:
    retries: 3                  # restarts on the same host before a failover
    threshold: 20               # failures until the resource stays stopped (default: no limit);
                                # `ctool ha clear` starts it again
    window: 1h
- name: ost1
  kind: lustre/Lustre
  parameters: {target: pool1/ost1, mountpoint: /mnt/ost1}
  dependents: []
- name: lnet
  kind: lnet                    # checks LNet; other built-in kinds: exec, systemd:UNIT
  parameters: {peers: 10.2.0.1@o2ib 10.2.0.2@o2ib}

resource_groups:
- root: mgs                     # this resource and its dependents; also the group name
  home_host: mds1
  failover_hosts: [mds2]        # any number of hosts, in order of preference
- root: pool1
  home_host: oss1
  failover_hosts: [oss2]
  auto_failback: false          # true: return to the home host automatically
  after: [mgs]                  # start only once that group runs, on any host
  prefers: [lnet]               # prefer hosts on which this clone is running
# A group of processes, which runs on any host that passes the test:
#- name: policy
#  hosts: any
#  apart_from: [mgs]            # or together_with: mgs
#  test: mountpoint /mnt/lustre
#  test_interval: 1m
#  test_timeout: 1m
#  level: start
#  processes:
#  - {name: engine, mode: respawn, levels: [start], command: exec policy-engine}

# Clones are resources that run on several hosts at the same time. Never use
# them for storage.
clones:
- root: lnet
  hosts: ['oss[1-2]']           # default: all hosts

# Complete Lustre file systems. Usually each has its own file, ha.d/NAME.yaml,
# next to this file; see scratch.yaml.sample.
file_systems: []

# The recipients of notifications about alerts, failovers and fencing. Default:
# no notifications.
notify:
- mail: [root@localhost]        # sent with sendmail; one mail can report several events
  from: coordinatool@localhost
  sendmail: /usr/sbin/sendmail
  about: [alerts, failovers, fencing]   # without `about` and `severity`, planned work is not reported
  severity: warning             # lowest severity to report: warning or critical
  per_hour: 20
- webhook: http://localhost:9095/ha   # posts JSON in Alertmanager's webhook format
  secrets:                      # the Authorization header; `webhook` can also be a secret
    authorization: /etc/coordinatool/secrets/webhook
- program: [/usr/local/sbin/page, storage]  # gets the same JSON on standard input
