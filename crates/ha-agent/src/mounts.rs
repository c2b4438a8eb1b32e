//! Lines of `/proc/self/mountinfo` (proc(5)).

use coordinatool_ha_model::file_system::device::MountedTarget;

/// A mounted file system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    /// What is mounted, as the kernel calls it.
    pub source: String,
    /// Where.
    pub point: String,
    /// `MAJOR:MINOR`. A Lustre target has a number of its own: its source tells the real one.
    pub device: String,
    /// Its type.
    pub kind: String,
    options: String,
}

impl Mount {
    /// `None` for what is no such line.
    pub fn parse(line: &str) -> Option<Self> {
        let (mount, source) = line.split_once(" - ")?;
        let mut mount = mount.split(' ').skip(2);
        let device = mount.next()?;
        let _root = mount.next()?;
        let point = mount.next()?;
        let mut rest = source.split(' ');
        let kind = rest.next()?;
        let source = rest.next()?;
        Some(Self {
            source: unescape(source),
            point: unescape(point),
            device: device.to_owned(),
            kind: kind.to_owned(),
            options: rest.next().unwrap_or_default().to_owned(),
        })
    }

    /// The Lustre target that it is, without a serial (`server_show_options` in `lustre/target/tgt_mount.c`).
    pub fn target(&self) -> Option<MountedTarget> {
        let mut options = self.options.split(',').filter(|_| self.kind.starts_with("lustre"));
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

/// The hosts at the beginning of `a@tcp,a@o2ib:b@tcp,osd=...`. An IPv6 address has colons too, but before its `@`.
fn nodes(mut text: &str) -> Vec<String> {
    let mut nodes = vec![Vec::new()];
    while let Some(at) = text.find('@').filter(|at| !text[..*at].contains([',', '='])) {
        let (nid, rest) = text.split_at(text[at..].find([',', ':']).map_or(text.len(), |end| at + end));
        nodes.last_mut().into_iter().for_each(|node| node.push(nid));
        nodes.extend(rest.starts_with(':').then(Vec::new));
        text = rest.get(1..).unwrap_or_default();
    }
    nodes.iter().filter(|nids| !nids.is_empty()).map(|nids| nids.join(",")).collect()
}

/// Blanks and backslashes are there as `\040` and the like.
pub(super) fn unescape(text: &str) -> String {
    let codes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    codes.iter().fold(text.to_owned(), |text, (code, letter)| text.replace(code, letter))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_tells_its_name_and_its_mgs() {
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
