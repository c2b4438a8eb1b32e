# A policy of coordinatool-policy for a scratch file system without HSM.
# coordinatool-policy.yaml(5) describes all keys. Install it as
# /etc/coordinatool/policy.yaml, and run:
#
#   ctool policy check
#   ctool policy preview
#   ctool policy enable scratch

mount: /scratch

# The id that `lctl --device FSNAME-MDT0000 changelog_register` printed.
# `none` selects scan-only mode.
changelog_user: cl1

rules:
  - name: scratch
    action: purge

    # A file that is unused for 60 days appears in its owner's list, in
    # /scratch/.coordinatool-purge/scratch/UID. A week later, it is purged.
    age: 60d
    notice: 7d

    # `ctool undelete` can bring it back for three more days.
    quarantine: 3d

    # Remove old empty directories, but not the two top levels.
    empty_directories: 30d
    keep_levels: 2

    #notify: {mail: '{user}@example.org'}

    #exemptions:
    #  - when: path under "software"
    #  - {when: project == 4711, until: 2099-06-30}

    # Purge only while space or inodes are short.
    #watermark: {high: 85%, low: 75%}
    #inode_watermark: {high: 80%, low: 70%}
