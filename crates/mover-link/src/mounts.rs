//! Reads the mounts that a host has, and those that it should have.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use coordinatool_base::mount_table::{MountEntry, parse_mountinfo, unescape};

const FSTAB: &str = "/etc/fstab";
/// The directories of the units that administrators, generators and packages install, by precedence (systemd.unit(5)).
const UNIT_DIRECTORIES: [&str; 9] = [
    "/run/systemd/transient",
    "/run/systemd/generator.early",
    "/etc/systemd/system",
    "/run/systemd/system",
    "/run/systemd/generator",
    "/run/systemd/generator.late",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

/// The types of file systems that need no network.
const LOCAL_KINDS: [&str; 8] = ["btrfs", "ext2", "ext3", "ext4", "overlay", "tmpfs", "xfs", "zfs"];

pub(crate) fn is_local(mount: &MountEntry) -> bool {
    LOCAL_KINDS.contains(&mount.kind.as_str())
}

/// Translates a path below the mount point.
pub(crate) fn path_on_device(mount: &MountEntry, path: &Path) -> PathBuf {
    let root = mount.root.as_deref().unwrap_or(Path::new("/"));
    root.join(path.strip_prefix(&mount.point).unwrap_or(Path::new("")))
}

/// Returns no mounts if `/proc` is missing.
pub(crate) fn current() -> Vec<MountEntry> {
    parse_mountinfo(&fs::read("/proc/self/mountinfo").unwrap_or_default())
}

/// Returns the id of the mount that holds a directory, or that would hold it if it were created. Returns `None` if
/// that is unknown, as when the file system fails with `ESTALE`.
pub(crate) fn id_of_holder(directory: &Path) -> Option<String> {
    for path in directory.ancestors() {
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };

        // This needs no permission for the directory, and makes an automounter mount it.
        match OpenOptions::new().read(true).custom_flags(libc::O_PATH | libc::O_DIRECTORY).open(path) {
            Ok(opened) => return mount_id(&opened),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {}
            Err(_) => return None,
        }
    }
    None
}

/// `statx` has the mount's id only since Linux 5.8, and proc_pid_fdinfo(5) since 3.15.
fn mount_id(file: &fs::File) -> Option<String> {
    let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd())).ok()?;
    Some(info.lines().find_map(|line| line.strip_prefix("mnt_id:"))?.trim().to_owned())
}

/// A mount that the host should have.
#[derive(Debug)]
pub(crate) struct ConfiguredMount {
    pub point: PathBuf,
    /// The directory that a bind mount shows, or a FUSE file system such as bindfs.
    pub bind_source: Option<PathBuf>,
}

impl ConfiguredMount {
    /// Returns `None` for an entry without a mount point, such as swap.
    fn new([source, point, kind, options]: [OsString; 4]) -> Option<Self> {
        let (source, point) = (PathBuf::from(source), PathBuf::from(point));
        let (kind, options) = (kind.to_string_lossy(), options.to_string_lossy());
        if !point.is_absolute() {
            return None;
        }

        let is_bind = options.split(',').chain([&*kind]).any(|word| matches!(word, "bind" | "rbind"));
        let is_view = is_bind || (kind.starts_with("fuse") && source.is_absolute());
        Some(Self { point, bind_source: if is_view { Some(source) } else { None } })
    }
}

/// Returns the mounts of fstab and of the mount units. A host need not have either.
pub(crate) fn configured() -> Vec<ConfiguredMount> {
    let mut mounts = parse_fstab(&fs::read(FSTAB).unwrap_or_default());
    mounts.extend(units_in(&UNIT_DIRECTORIES.map(Path::new)));
    mounts
}

/// A unit overrides or masks its namesakes in the later directories.
fn units_in(directories: &[&Path]) -> Vec<ConfiguredMount> {
    let mut names = BTreeSet::new();
    let mut mounts = Vec::new();
    for directory in directories {
        let Ok(entries) = fs::read_dir(directory) else { continue };
        for path in entries.map_while(Result::ok).map(|entry| entry.path()) {
            let (Some(name), Some(extension)) = (path.file_stem(), path.extension()) else { continue };
            if extension != "mount" || !names.insert(name.to_owned()) {
                continue;
            }

            // The units that systemd has made from fstab are outdated after an edit.
            let content = fs::read(&path).unwrap_or_default();
            let text = String::from_utf8_lossy(&content);
            if !(directory.ends_with("generator") && setting(&text, "SourcePath") == FSTAB) {
                mounts.extend(parse_unit(name, &text));
            }
        }
    }
    mounts
}

pub(crate) fn parse_fstab(fstab: &[u8]) -> Vec<ConfiguredMount> {
    let lines = fstab.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let entries = lines.filter(|line| !line.starts_with(b"#"));
    entries.filter_map(|line| ConfiguredMount::new(first_fields(line))).collect()
}

/// A missing field is empty.
fn first_fields(line: &[u8]) -> [OsString; 4] {
    let mut fields = line.split(u8::is_ascii_whitespace).filter(|field| !field.is_empty()).map(unescape);
    std::array::from_fn(|_| fields.next().unwrap_or_default())
}

/// Parses a unit of systemd.mount(5). `Where` is optional, and must agree with the unit's name. Returns `None` for a
/// masked unit, which is empty, and for the optional `tmp.mount`.
fn parse_unit(name: &OsStr, text: &str) -> Option<ConfiguredMount> {
    if !text.contains("[Mount]") {
        return None;
    }

    // systemd ships this unit also to hosts that never mount it.
    if name == "tmp" && setting(text, "Type") == "tmpfs" {
        return None;
    }

    let [source, kind, options] = ["What", "Type", "Options"].map(|key| setting(text, key).into());
    ConfiguredMount::new([source, path_of_unit(name), kind, options])
}

/// The last assignment of a key counts.
fn setting<'a>(unit: &'a str, wanted: &str) -> &'a str {
    let mut settings = unit.lines().filter_map(|line| line.split_once('='));
    settings.rfind(|(key, _)| key.trim() == wanted).map_or("", |(_, value)| value.trim())
}

/// Reverses `systemd-escape --path` (systemd.unit(5)).
fn path_of_unit(name: &OsStr) -> OsString {
    let mut path = vec![b'/'];
    let mut rest = name.as_bytes();
    while let [first, after @ ..] = rest {
        let digits = rest.strip_prefix(br"\x").and_then(|code| std::str::from_utf8(code.get(..2)?).ok());
        if let Some(byte) = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            path.push(byte);
            rest = &rest[4..];
        } else {
            path.push(if *first == b'-' { b'/' } else { *first });
            rest = after;
        }
    }
    OsString::from_vec(path)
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

        let mounts = parse_fstab(fstab.as_bytes()).into_iter().chain(units_in(&[etc.path()]));
        let found: Vec<_> = mounts.map(|mount| (mount.point, mount.bind_source)).collect();
        let expected = [("/data/tape pool", None), ("/b", Some("/a")), ("/archive", Some("/nas"))];
        assert_eq!(found, expected.map(|(point, source)| (point.into(), source.map(PathBuf::from))));
    }

    #[test]
    fn a_tmpfs_counts_unless_it_is_the_unit_for_tmp() {
        let unit = "[Mount]\nWhat=tmpfs\nType=tmpfs\n";
        let units = ["tmp", "archive"].into_iter().filter_map(|name| parse_unit(name.as_ref(), unit));

        let mounts = parse_fstab(b"tmpfs /data tmpfs noauto\n").into_iter().chain(units);
        let points: Vec<_> = mounts.map(|mount| mount.point).collect();
        assert_eq!(points, ["/data", "/archive"].map(Path::new));
    }

    #[test]
    fn a_unit_counts_unless_it_is_masked_or_generated_from_fstab() {
        let top = tempfile::tempdir().unwrap();
        let [etc, generated] = ["system", "generator"].map(|name| top.path().join(name));
        let from_fstab = &b"[Unit]\nSourcePath=/etc/fstab\n[Mount]\nWhat=nas:/\n"[..];
        for (directory, name, text) in [
            (&etc, "copied.mount", from_fstab),
            (&etc, "masked.mount", b""),
            (&generated, "masked.mount", b"[Mount]\nWhat=tank\n"),
            (&generated, "old.mount", from_fstab),
            (&generated, r"data-tape\x2dpool.mount", b"# J\xfcrgen\n[Mount]\nWhat=tank\n"),
        ] {
            fs::create_dir_all(directory).unwrap();
            fs::write(directory.join(name), text).unwrap();
        }

        let points: Vec<_> = units_in(&[&etc, &generated]).into_iter().map(|mount| mount.point).collect();
        assert_eq!(points, ["/copied", "/data/tape-pool"].map(Path::new));
    }
}
