# The description of a site, from which `ctool setup apply` configures all hosts.
# Replace the examples, and delete what the site does not use.
# coordinatool-site.yaml(5) describes all keys.

# The hosts of each role. Every role is optional, and a host can have several.
# All hosts must resolve these names.
hosts:
  managers: mgmt[1-3]   # HA managers: one, or at least three. Never Lustre servers.
  mds: mds[1-2]         # the servers that can mount an MDT
  oss: oss[1-4]         # the other Lustre servers
  hsm: hsm[1-2]         # Lustre clients for the HSM daemon and its standbys
  movers: mover[1-2]    # Lustre clients that copy files to and from the archive
  policy: policy1       # a Lustre client for the policy engine
  web: mgmt1            # the web UI
  #admin: mgmt[1-3],hsm[1-2]   # where ctool controls all services; default: the managers

# Where the hosts with the roles hsm, movers and policy mount Lustre.
mount: /mnt/lustre

# Where the movers store their copies: a shared directory, or an s3:// URL.
archive: /archive

# How the managers power off a server. {host} stands for the server's name.
# Write the password into the file site-secrets/bmc-password, next to this file.
fencing:
  - agent: fence_ipmilan
    parameters: {ip: "{host}-bmc", username: fence, lanplus: true}
    secrets: {password: bmc-password}

# Further keys of ha.yaml. With `manage: false`, the managers only monitor.
# Use that while Pacemaker still controls the targets.
ha:
  cluster: {manage: true}

# The keys of policy.yaml.
policy:
  # The id that `lctl --device FSNAME-MDT0000 changelog_register` printed.
  changelog_user: cl1
  # An archive rule acts at once, on all existing files.
  #rules:
  #  - {name: archive, action: archive, quiet: 1h}
  #  - {name: make-space, action: release, watermark: {high: 85%, low: 80%}}

# Further keys of coordinatool.conf.
#hsm:
#  max_archive: 16

# Further keys of web.conf.
#web:
#  reverse_dns: yes
