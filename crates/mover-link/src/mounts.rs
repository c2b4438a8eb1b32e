//! Reads the mounts that a host has, and those that it should have.

use std::fs;
use std::path::{Path, PathBuf};

const FSTAB: &str = "/etc/fstab";
/// The directory of the systemd units that an administrator has written.
const UNIT_DIRECTORY: &str = "/etc/systemd/system";

/// The types of file systems that need no network.
const LOCAL_KINDS: [&str; 8] = ["btrfs", "ext2", "ext3", "ext4", "overlay", "tmpfs", "xfs", "zfs"];

/// The escapes of getmntent(3). The backslash comes last, so that it does not start another escape.
const ESCAPES: [(&str, &str); 4] = [(r"\040", " "), (r"\011", "\t"), (r"\012", "\n"), (r"\134", r"\")];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mount {
    pub point: PathBuf,
    /// The directory that a bind mount shows. The kernel's table does not have it.
    pub bind_source: Option<PathBuf>,
    kind: String,
}

impl Mount {
    /// Returns `None` for an entry without a mount point, such as swap.
    fn new(source: &str, point: &str, kind: &str, options: &str) -> Option<Self> {
        let is_bind = options.split(',').chain([kind]).any(|word| matches!(word, "bind" | "rbind"));
        let bind_source = if is_bind { Some(source.into()) } else { None };
        let mount = Self { point: point.into(), bind_source, kind: kind.to_owned() };
        if mount.point.is_absolute() { Some(mount) } else { None }
    }

    pub(crate) fn is_local(&self) -> bool {
        LOCAL_KINDS.contains(&self.kind.as_str())
    }
}

pub(crate) fn current() -> Vec<Mount> {
    parse_table(&fs::read("/proc/self/mounts").unwrap_or_default())
}

/// Returns the mounts of fstab and of the mount units. A host need not have either.
pub(crate) fn configured() -> Vec<Mount> {
    configured_in(Path::new(FSTAB), Path::new(UNIT_DIRECTORY))
}

fn configured_in(fstab: &Path, unit_directory: &Path) -> Vec<Mount> {
    let mut mounts = parse_table(&fs::read(fstab).unwrap_or_default());

    let Ok(entries) = fs::read_dir(unit_directory) else { return mounts };
    for unit in entries.map_while(Result::ok).map(|entry| entry.path()) {
        if unit.extension().is_some_and(|extension| extension == "mount")
            && let Ok(text) = fs::read_to_string(&unit)
        {
            mounts.extend(parse_unit(&text));
        }
    }
    mounts
}

/// Parses the format of fstab(5), which the kernel's table has too.
pub(crate) fn parse_table(table: &[u8]) -> Vec<Mount> {
    let lines = table.split(|byte| *byte == b'\n').map(String::from_utf8_lossy);
    let entries = lines.filter(|line| !line.trim_start().starts_with('#')).filter_map(|line| {
        let mut fields = line.split_ascii_whitespace().map(unescape);
        let [source, point, kind, options] = std::array::from_fn(|_| fields.next().unwrap_or_default());
        Mount::new(&source, &point, &kind, &options)
    });
    entries.collect()
}

fn unescape(field: &str) -> String {
    ESCAPES.iter().fold(field.to_owned(), |field, (code, text)| field.replace(code, text))
}

/// Parses a unit of systemd.mount(5), in which the last assignment of a key counts.
fn parse_unit(text: &str) -> Option<Mount> {
    let value_of = |wanted: &str| {
        let mut settings = text.lines().filter_map(|line| line.split_once('='));
        settings.rfind(|(key, _)| key.trim() == wanted).map_or("", |(_, value)| value.trim())
    };
    Mount::new(value_of("What"), value_of("Where"), value_of("Type"), value_of("Options"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fstab_and_the_mount_units_are_read() {
        let etc = tempfile::tempdir().unwrap();
        let fstab = "/dev/b none swap\nnas:/hsm\t /data/tape\\040pool/  nfs\n #nas:/old /data/old nfs\n/a /b none rw,rbind\n";
        fs::write(etc.path().join("fstab"), fstab).unwrap();
        fs::write(etc.path().join("archive.mount"), "[Mount]\nWhat=/nas\nWhere = /archive\nOptions=bind\n")
            .unwrap();

        let mounts = configured_in(&etc.path().join("fstab"), etc.path());
        let found: Vec<_> = mounts.into_iter().map(|mount| (mount.point, mount.bind_source)).collect();
        let expected = [("/data/tape pool", None), ("/b", Some("/a")), ("/archive", Some("/nas"))];
        assert_eq!(found, expected.map(|(point, source)| (point.into(), source.map(PathBuf::from))));
    }

    #[test]
    fn each_escape_is_decoded_once() {
        assert_eq!(unescape(r"/a\011b\134040"), "/a\tb\\040");
    }
}
