//! Reads the mounts that a host has, and those that it should have.

use std::fs::{self, OpenOptions};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

const FSTAB: &str = "/etc/fstab";
/// The directories of the units that administrators and packages install (systemd.unit(5)).
const UNIT_DIRECTORIES: [&str; 5] = [
    "/etc/systemd/system",
    "/run/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

/// The types of file systems that need no network.
const LOCAL_KINDS: [&str; 8] = ["btrfs", "ext2", "ext3", "ext4", "overlay", "tmpfs", "xfs", "zfs"];

/// The escapes of getmntent(3). The backslash comes last, so that it does not start another escape.
const ESCAPES: [(&str, &str); 4] = [(r"\040", " "), (r"\011", "\t"), (r"\012", "\n"), (r"\134", r"\")];

/// A mount that the host has.
#[derive(Debug, Clone)]
pub(crate) struct Mount {
    id: String,
    /// `MAJOR:MINOR`.
    pub device: String,
    /// The directory of the device that the mount shows.
    root: PathBuf,
    pub point: PathBuf,
    kind: String,
}

impl Mount {
    pub(crate) fn is_local(&self) -> bool {
        LOCAL_KINDS.contains(&self.kind.as_str())
    }

    /// Translates a path below the mount point.
    pub(crate) fn path_on_device(&self, path: &Path) -> PathBuf {
        self.root.join(path.strip_prefix(&self.point).unwrap_or(Path::new("")))
    }
}

pub(crate) fn current() -> Vec<Mount> {
    parse_mountinfo(&fs::read("/proc/self/mountinfo").unwrap_or_default())
}

/// Returns the mount that holds a directory, or else its nearest ancestor that can be opened.
pub(crate) fn holding(directory: &Path) -> Option<Mount> {
    // This needs no permission for the directory, and makes an automounter mount it.
    let open =
        |path| OpenOptions::new().read(true).custom_flags(libc::O_PATH | libc::O_DIRECTORY).open(path).ok();
    let opened = directory.ancestors().find_map(open)?;

    // `statx` has the mount's id only since Linux 5.8, and proc_pid_fdinfo(5) since 3.15.
    let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", opened.as_raw_fd())).ok()?;
    let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:"))?.trim();
    current().into_iter().find(|mount| mount.id == id)
}

/// Parses proc_pid_mountinfo(5). The parser of `coordinatool-system` would bring tokio into the copytool.
pub(crate) fn parse_mountinfo(table: &[u8]) -> Vec<Mount> {
    let parse_line = |line: &str| {
        let (place, file_system) = line.split_once(" - ")?;
        let [id, _, device, root, point] = first_fields(place);
        let [kind] = first_fields(file_system);
        Some(Mount { id, device, root: root.into(), point: point.into(), kind })
    };
    String::from_utf8_lossy(table).lines().filter_map(parse_line).collect()
}

/// A mount that the host should have.
#[derive(Debug)]
pub(crate) struct ConfiguredMount {
    pub point: PathBuf,
    /// The directory that a bind mount shows, or a FUSE file system such as bindfs.
    pub bind_source: Option<PathBuf>,
}

impl ConfiguredMount {
    /// Returns `None` for an entry that cannot hold an archive, such as swap or the optional `tmp.mount` of systemd.
    fn new([source, point, kind, options]: [String; 4]) -> Option<Self> {
        if !point.starts_with('/') || kind == "tmpfs" {
            return None;
        }
        let is_bind = options.split(',').chain([kind.as_str()]).any(|word| matches!(word, "bind" | "rbind"));
        let is_view = is_bind || (kind.starts_with("fuse") && source.starts_with('/'));
        Some(Self { point: point.into(), bind_source: if is_view { Some(source.into()) } else { None } })
    }
}

/// Returns the mounts of fstab and of the mount units. A host need not have either.
pub(crate) fn configured() -> Vec<ConfiguredMount> {
    let mut mounts = parse_fstab(&fs::read(FSTAB).unwrap_or_default());
    mounts.extend(UNIT_DIRECTORIES.iter().flat_map(|directory| units_in(Path::new(directory))));
    mounts
}

fn units_in(directory: &Path) -> Vec<ConfiguredMount> {
    let Ok(entries) = fs::read_dir(directory) else { return Vec::new() };
    let paths = entries.map_while(Result::ok).map(|entry| entry.path());
    let units = paths.filter(|path| path.extension().is_some_and(|extension| extension == "mount"));
    units.filter_map(|unit| parse_unit(&fs::read_to_string(unit).ok()?)).collect()
}

pub(crate) fn parse_fstab(fstab: &[u8]) -> Vec<ConfiguredMount> {
    let text = String::from_utf8_lossy(fstab);
    let entries = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    entries.filter_map(|line| ConfiguredMount::new(first_fields(line))).collect()
}

/// A missing field is empty.
fn first_fields<const N: usize>(line: &str) -> [String; N] {
    let mut fields = line.split([' ', '\t']).filter(|field| !field.is_empty()).map(unescape);
    std::array::from_fn(|_| fields.next().unwrap_or_default())
}

fn unescape(field: &str) -> String {
    ESCAPES.iter().fold(field.to_owned(), |field, (code, text)| field.replace(code, text))
}

/// Parses a unit of systemd.mount(5), in which the last assignment of a key counts.
fn parse_unit(text: &str) -> Option<ConfiguredMount> {
    let value_of = |wanted: &str| {
        let mut settings = text.lines().filter_map(|line| line.split_once('='));
        settings.rfind(|(key, _)| key.trim() == wanted).map_or("", |(_, value)| value.trim())
    };
    ConfiguredMount::new(["What", "Where", "Type", "Options"].map(|key| value_of(key).to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fstab_and_the_mount_units_are_read() {
        let etc = tempfile::tempdir().unwrap();
        let fstab = "/dev/b none swap\nnas:/hsm\t /data/tape\\040pool/  nfs\n #nas:/old /data/old nfs\n/a /b none rw,rbind\n";
        fs::write(etc.path().join("tmp.mount"), "[Mount]\nWhat=tmpfs\nWhere=/tmp\nType=tmpfs\n").unwrap();
        fs::write(etc.path().join("archive.mount"), "[Mount]\nWhat=/nas\nWhere = /archive\nOptions=bind\n")
            .unwrap();

        let mounts = parse_fstab(fstab.as_bytes()).into_iter().chain(units_in(etc.path()));
        let found: Vec<_> = mounts.map(|mount| (mount.point, mount.bind_source)).collect();
        let expected = [("/data/tape pool", None), ("/b", Some("/a")), ("/archive", Some("/nas"))];
        assert_eq!(found, expected.map(|(point, source)| (point.into(), source.map(PathBuf::from))));
    }

    #[test]
    fn each_escape_is_decoded_once() {
        assert_eq!(unescape(r"/a\011b\134040"), "/a\tb\\040");
    }
}
