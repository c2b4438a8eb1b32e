//! Decides which resources must never be active on two hosts at the same time.

use crate::protocol::ResourceSpec;
use crate::storage;

/// The kind of object that a well-known resource agent uses exclusively.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Claim {
    /// A block device or dataset, however its parameters name it.
    Device,
    /// The device that the resource agent mounts. The agent may instead mount a network file system, which is
    /// not exclusive.
    MountedDevice,
    VolumeGroup,
    Address,
}

fn claim_of_kind(kind: &str) -> Option<Claim> {
    match kind {
        "lustre/Lustre" | "heartbeat/Raid1" => Some(Claim::Device),
        "heartbeat/Filesystem" => Some(Claim::MountedDevice),
        "heartbeat/LVM-activate" => Some(Claim::VolumeGroup),
        "heartbeat/IPaddr2" => Some(Claim::Address),
        _ => None,
    }
}

/// How strictly a resource is tied to one host. Each level also has the restrictions of those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Exclusivity {
    Unrestricted,
    /// A parameter is a path in `/dev`, but it is unknown what the resource agent does with it.
    MentionsDevice,
    /// The resource holds an IP address.
    Address,
    /// The resource uses storage whose data would be destroyed if two hosts used it at the same time.
    Storage,
}

impl Exclusivity {
    pub(super) fn of(spec: &ResourceSpec) -> Self {
        let claim = claim_of_kind(&spec.kind);
        let names_storage = storage::device(spec).is_some() || storage::pool(spec).is_some();
        let names_local_storage = names_storage && !storage::is_remote(spec);

        if names_local_storage || matches!(claim, Some(Claim::Device | Claim::VolumeGroup)) {
            Self::Storage
        } else if claim == Some(Claim::Address) {
            Self::Address
        } else if spec.parameters.values().any(|value| value.starts_with("/dev/")) {
            Self::MentionsDevice
        } else {
            Self::Unrestricted
        }
    }

    /// Returns whether the resource may have several parents. Such a resource runs on several hosts, although
    /// the configuration does not state this explicitly. So the rule is strict: the result is false even if a
    /// parameter only mentions a device.
    pub(super) fn allows_several_parents(self) -> bool {
        self == Self::Unrestricted
    }

    /// Returns whether the resource may be in a clone. A parameter that only mentions a device is accepted,
    /// because a clone is the administrator's explicit statement that the resource may run on several hosts.
    pub(super) fn allows_clone(self) -> bool {
        self < Self::Address
    }

    /// Returns whether the resource may be in a group with the key `hosts`. Such a group is probed only on
    /// the hosts where it has run, so the manager would not notice storage that is in use on another host.
    pub(super) fn allows_group_with_hosts(self) -> bool {
        self < Self::Storage
    }
}

/// Returns whether a resource is known to activate the device that it names, as opposed to locking or
/// checking it.
pub(super) fn activates_its_device(spec: &ResourceSpec) -> bool {
    matches!(claim_of_kind(&spec.kind), Some(Claim::Device | Claim::MountedDevice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_and_the_parameters_determine_the_exclusivity() {
        for (kind, name, value, expected) in [
            ("lustre/Lustre", "target", "ost0", Exclusivity::Storage),
            ("heartbeat/Raid1", "raidconf", "/etc/mdadm.conf", Exclusivity::Storage),
            ("heartbeat/LVM-activate", "vgname", "data", Exclusivity::Storage),
            ("heartbeat/Filesystem", "device", "/dev/sdb", Exclusivity::Storage),
            ("site/pool", "pool", "tank", Exclusivity::Storage),
            ("heartbeat/IPaddr2", "ip", "10.0.0.1", Exclusivity::Address),
            ("site/check", "disk", "/dev/sdb", Exclusivity::MentionsDevice),
            ("heartbeat/Filesystem", "device", "server:/home", Exclusivity::Unrestricted),
        ] {
            let parameters = [(name.to_owned(), value.to_owned())].into();
            let spec = ResourceSpec { id: "r".into(), kind: kind.to_owned(), parameters };
            assert_eq!(Exclusivity::of(&spec), expected, "{kind} {value}");
        }
    }
}
