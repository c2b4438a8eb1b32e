//! The mounts in `/proc/self/mountinfo`, and the Lustre targets among them.

use coordinatool_ha_api::file_system::device::MountedTarget;
use coordinatool_system::mount_table::MountEntry;

/// A mounted file system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    /// The mounted device or dataset, as the kernel names it.
    pub source: String,
    /// The mount point.
    pub point: String,
    /// `MAJOR:MINOR`. For a Lustre target this is an anonymous number, and only `source` identifies the block
    /// device.
    pub device: String,
    /// The file system type.
    pub kind: String,
    /// The options of the superblock, separated by commas.
    pub(crate) options: String,
}

impl Mount {
    /// Parses one line. Returns `None` if it is malformed.
    pub fn parse(line: &str) -> Option<Self> {
        let entry = MountEntry::from_mountinfo(line.as_bytes())?;
        Some(Self {
            source: entry.source.to_string_lossy().into_owned(),
            point: entry.point.to_string_lossy().into_owned(),
            device: entry.device_number?,
            kind: entry.kind,
            options: entry.options,
        })
    }

    /// Returns the Lustre target of this mount, if it is one, with `serial` unset (`server_show_options` in
    /// `lustre/target/tgt_mount.c`).
    pub fn target(&self) -> Option<MountedTarget> {
        if !self.kind.starts_with("lustre") {
            return None;
        }

        let mut options = self.options.split(',');
        Some(MountedTarget {
            is_mgs: options.clone().any(|option| option == "mgs"),
            label: options.find_map(|option| option.strip_prefix("svname="))?.to_owned(),
            device: self.source.clone(),
            serial: None,
            mountpoint: self.point.clone(),
            mgs_nodes: self.options.split_once(",mgsnode=").map(|(_, rest)| nodes(rest)).unwrap_or_default(),
        })
    }
}

/// Splits the start of `a@tcp,a@o2ib:b@tcp,osd=...` into one NID list per host. Colons separate hosts, except
/// before an `@`, where they are part of an IPv6 address.
fn nodes(mut text: &str) -> Vec<String> {
    let mut nodes = Vec::new();
    let mut nids = Vec::new();
    while let Some(at_sign) = text.find('@') {
        // If a `,` or `=` comes before this `@`, the NID lists have ended, and the `@` is part of a later
        // mount option.
        if text[..at_sign].contains([',', '=']) {
            break;
        }

        let end = text[at_sign..].find([',', ':']).map_or(text.len(), |length| at_sign + length);
        let (nid, rest) = text.split_at(end);
        nids.push(nid);
        if rest.starts_with(':') {
            nodes.push(std::mem::take(&mut nids).join(","));
        }
        text = rest.get(1..).unwrap_or_default();
    }

    if !nids.is_empty() {
        nodes.push(nids.join(","));
    }
    nodes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_name_and_mgs_are_parsed_from_mount_options() {
        for (kind, options, expected) in [
            ("lustre", "ro,svname=MGS,nosvc,mgs,osd=osd-ldiskfs", Some("MGS true []")),
            ("lustre", "ro,svname=a-MDT0000,nomgs,mgsnode=1@tcp", Some(r#"a-MDT0000 false ["1@tcp"]"#)),
            (
                "lustre_tgt",
                "rw,svname=a-OST0001,mgsnode=1@tcp,1@o2ib:fd00::2@tcp,osd=osd-zfs,x=3@tcp",
                Some(r#"a-OST0001 false ["1@tcp,1@o2ib", "fd00::2@tcp"]"#),
            ),
            ("lustre", "rw,checksum,flock", None),
            ("fuse", "rw,svname=a-OST0001", None),
        ] {
            let mount = Mount::parse(&format!("40 28 0:61 / /mnt/a ro - {kind} /dev/sdb {options}")).unwrap();
            let found = mount.target().map(|it| format!("{} {} {:?}", it.label, it.is_mgs, it.mgs_nodes));
            assert_eq!(found.as_deref(), expected, "{options}");
        }
    }
}
