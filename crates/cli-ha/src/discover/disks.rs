//! Names of block devices that mean the same disk on every server: `/dev/vdb` here is another disk there.

use std::collections::BTreeMap;

/// Links of a server to its disks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Links {
    /// By the kernel's name: `sdb`, `dm-3`.
    of: BTreeMap<String, Vec<String>>,
}

/// Links below `/dev/disk/by-id` by what they are made of, best first: the disk's own number, before what a controller or
/// the file system says.
const BEST: [&str; 7] = [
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
        let Some((link, leads_to)) = line.split_once('\t') else { return };
        let name = leads_to.rsplit('/').next().unwrap_or(leads_to);
        self.of.entry(name.to_owned()).or_default().push(link.to_owned());
    }

    /// The name of a device by which every server finds the same disk, or the one that it has. What the device mapper makes keeps
    /// the name under which the kernel mounts it: `lustre/Lustre` compares that as text (`lustre_is_mounted`).
    pub fn same_everywhere(&self, device: &str) -> String {
        let name = match device.strip_prefix("/dev/") {
            Some(name) if !is_same_everywhere(device) => name,
            _ => return device.to_owned(),
        };
        let links = self.of.get(name).map(Vec::as_slice).unwrap_or_default();
        let mapped = links.iter().find(|link| link.starts_with("/dev/mapper/"));
        let rank = |link: &str| BEST.iter().position(|kind| link.starts_with(kind));
        let best = links.iter().filter_map(|link| Some((rank(link)?, link))).min().map(|(_, link)| link);
        mapped.or(best).map_or_else(|| device.to_owned(), Clone::clone)
    }
}

/// Whether a name means the same disk on every server, as far as a name can tell: the kernel counts `sdb`, `dm-3`, `md0` anew at
/// each boot.
pub fn is_same_everywhere(device: &str) -> bool {
    let Some(name) = device.strip_prefix("/dev/") else { return true };
    let counted = |kinds: &[&str], next: fn(&u8) -> bool| {
        kinds
            .iter()
            .any(|kind| name.strip_prefix(kind).is_some_and(|rest| rest.as_bytes().first().is_some_and(next)))
    };
    !(counted(&["sd", "hd", "vd", "xvd"], u8::is_ascii_lowercase)
        || counted(&["nvme", "dm-", "md", "nbd", "loop"], u8::is_ascii_digit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_all_servers_have() {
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
            assert_eq!(is_same_everywhere(name), name != "/dev/sdz", "{name}");
        }
    }
}
