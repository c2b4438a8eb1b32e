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
        let kernel_name = match device.strip_prefix("/dev/") {
            Some(name) if !is_stable_name(device) => name,
            _ => return device.to_owned(),
        };

        let links = self.by_kernel_name.get(kernel_name).map(Vec::as_slice).unwrap_or_default();
        let mapped = links.iter().find(|link| link.starts_with("/dev/mapper/"));
        let preferred = PREFERRED_LINK_PREFIXES
            .iter()
            .find_map(|prefix| links.iter().filter(|link| link.starts_with(prefix)).min());
        mapped.or(preferred).map_or(device, String::as_str).to_owned()
    }
}

/// Returns whether a device name can identify the same disk on every server. Kernel names such as `sdb`,
/// `dm-3` and `md0` cannot, because they are reassigned at each boot.
pub(super) fn is_stable_name(device: &str) -> bool {
    let Some(name) = device.strip_prefix("/dev/") else { return true };
    let is_lettered = ["sd", "hd", "vd", "xvd"]
        .iter()
        .filter_map(|driver| name.strip_prefix(driver))
        .any(|rest| rest.starts_with(|next: char| next.is_ascii_lowercase()));
    let is_numbered = ["nvme", "dm-", "md", "nbd", "loop"]
        .iter()
        .filter_map(|driver| name.strip_prefix(driver))
        .any(|rest| rest.starts_with(|next: char| next.is_ascii_digit()));
    !is_lettered && !is_numbered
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
