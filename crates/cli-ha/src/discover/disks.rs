//! Finds stable names for block devices. A kernel name such as `/dev/vdb` can refer to a different disk on
//! each server.

use std::collections::BTreeMap;

/// The symbolic links to the block devices of one server.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Links {
    /// Link paths by kernel device name, such as `sdb` or `dm-3`.
    by_kernel_name: BTreeMap<String, Vec<String>>,
}

/// Link prefixes in order of preference. An id of the disk itself is better than one from a controller or
/// from the file system.
const PREFERRED_LINK_PREFIXES: [&str; 7] = [
    "/dev/disk/by-id/wwn-",
    "/dev/disk/by-id/nvme-eui.",
    "/dev/disk/by-id/md-uuid-",
    "/dev/disk/by-id/scsi-",
    "/dev/disk/by-id/nvme-",
    "/dev/disk/by-id/",
    "/dev/disk/by-uuid/",
];

impl Links {
    /// Adds a link from a line of `find -printf '%p\t%l\n'`.
    pub fn add(&mut self, line: &str) {
        let Some((link, link_target)) = line.split_once('\t') else { return };
        let name = link_target.rsplit('/').next().unwrap_or(link_target);
        self.by_kernel_name.entry(name.to_owned()).or_default().push(link.to_owned());
    }

    /// Returns a name that identifies the same disk on every server, or `device` if there is no such name.
    ///
    /// Device mapper devices keep the `/dev/mapper` name that the kernel shows for the mount, because the
    /// `lustre/Lustre` resource agent compares that name as text (`lustre_is_mounted`).
    pub fn same_everywhere(&self, device: &str) -> String {
        let name = match device.strip_prefix("/dev/") {
            Some(name) if !is_stable_name(device) => name,
            _ => return device.to_owned(),
        };
        let links = self.by_kernel_name.get(name).map(Vec::as_slice).unwrap_or_default();
        let mapped = links.iter().find(|link| link.starts_with("/dev/mapper/"));
        let rank = |link: &str| PREFERRED_LINK_PREFIXES.iter().position(|kind| link.starts_with(kind));
        let best = links.iter().filter_map(|link| Some((rank(link)?, link))).min().map(|(_, link)| link);
        mapped.or(best).map_or_else(|| device.to_owned(), Clone::clone)
    }
}

/// Returns whether a device name can identify the same disk on every server. Kernel names such as `sdb`,
/// `dm-3` and `md0` cannot, because they are reassigned at each boot.
pub fn is_stable_name(device: &str) -> bool {
    let Some(name) = device.strip_prefix("/dev/") else { return true };
    let has_kernel_prefix = |kinds: &[&str], next: fn(&u8) -> bool| {
        kinds
            .iter()
            .any(|kind| name.strip_prefix(kind).is_some_and(|rest| rest.as_bytes().first().is_some_and(next)))
    };
    !(has_kernel_prefix(&["sd", "hd", "vd", "xvd"], u8::is_ascii_lowercase)
        || has_kernel_prefix(&["nvme", "dm-", "md", "nbd", "loop"], u8::is_ascii_digit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_names_are_replaced_by_stable_links() {
        let mut links = Links::default();
        for line in [
            "/dev/disk/by-id/scsi-35000c500a1b2\t../../sdb",
            "/dev/disk/by-id/wwn-0x5000c500a1b2\t../../sdb",
            "/dev/disk/by-uuid/12-34\t../../vdb",
            "/dev/disk/by-id/dm-uuid-mpath-36\t../../dm-3",
            "/dev/mapper/ost0\t../dm-3",
            "nothing",
        ] {
            links.add(line);
        }
        for (device, name) in [
            ("/dev/sdb", "/dev/disk/by-id/wwn-0x5000c500a1b2"),
            ("/dev/vdb", "/dev/disk/by-uuid/12-34"),
            ("/dev/dm-3", "/dev/mapper/ost0"),
            ("/dev/mapper/ost0", "/dev/mapper/ost0"),
            ("/dev/vg/lv", "/dev/vg/lv"),
            ("/dev/sdz", "/dev/sdz"),
            ("/dev/mdt0", "/dev/mdt0"),
            ("tank/ost0", "tank/ost0"),
        ] {
            assert_eq!(links.same_everywhere(device), name, "{device}");
            assert_eq!(is_stable_name(name), name != "/dev/sdz", "{name}");
        }
    }
}
