//! Parses the kernel's mount table, in the formats of `/proc/self/mountinfo` (proc_pid_mountinfo(5)) and
//! `/proc/self/mounts` (fstab(5)).
//!
//! The table is not text: any user with a FUSE mount can add a name that is not UTF-8. Read it as bytes.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

/// One line of the mount table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountEntry {
    /// The mounted device, dataset or remote directory, as the kernel names it.
    pub source: OsString,
    /// The mount point.
    pub point: PathBuf,
    /// `MAJOR:MINOR`. `/proc/self/mounts` does not have it.
    pub device_number: Option<String>,
    /// The mount's id, as in `/proc/self/fdinfo`. `/proc/self/mounts` does not have it.
    pub id: Option<String>,
    /// The directory of the device that the mount shows. `/proc/self/mounts` does not have it.
    pub root: Option<PathBuf>,
    /// The file system type.
    pub kind: String,
    /// The options of the superblock, separated by commas. `/proc/self/mounts` adds those of the mount.
    /// Escapes are not decoded, because a decoded comma would look like a separator.
    pub options: String,
}

impl MountEntry {
    /// Parses a line of `/proc/self/mountinfo`. Returns `None` if it is malformed.
    pub fn from_mountinfo(line: &[u8]) -> Option<Self> {
        // The line starts with the mount's id, its parent's id, the device, the root and the mount point.
        let mut fields = line.split(|byte| *byte == b' ');
        let id = fields.next()?;
        let device_number = fields.nth(1)?;
        let root = fields.next()?;
        let point = fields.next()?;

        // Any number of optional fields, such as `shared:5`, end with a lone `-`.
        fields.find(|field| *field == b"-")?;
        let kind = fields.next()?;
        let source = fields.next()?;
        let options = fields.next().unwrap_or_default();
        Some(Self {
            device_number: Some(text(device_number)),
            id: Some(text(id)),
            root: Some(unescape(root).into()),
            ..Self::decode(source, point, kind, options)
        })
    }

    /// Parses a line of `/proc/self/mounts`. Returns `None` if it is malformed.
    fn from_mounts(line: &[u8]) -> Option<Self> {
        let mut fields = line.split(|byte| *byte == b' ');
        let source = fields.next()?;
        let point = fields.next()?;
        let kind = fields.next()?;
        Some(Self::decode(source, point, kind, fields.next().unwrap_or_default()))
    }

    fn decode(source: &[u8], point: &[u8], kind: &[u8], options: &[u8]) -> Self {
        Self {
            source: unescape(source),
            point: unescape(point).into(),
            device_number: None,
            id: None,
            root: None,
            kind: text(kind),
            options: text(options),
        }
    }

    /// Returns whether one of the options is exactly `wanted`.
    pub fn has_option(&self, wanted: &str) -> bool {
        self.options.split(',').any(|option| option == wanted)
    }
}

/// Parses the content of `/proc/self/mountinfo`, and skips malformed lines.
pub fn parse_mountinfo(table: &[u8]) -> Vec<MountEntry> {
    table.split(|byte| *byte == b'\n').filter_map(MountEntry::from_mountinfo).collect()
}

/// Parses the content of `/proc/self/mounts`, and skips malformed lines.
pub fn parse_mounts(table: &[u8]) -> Vec<MountEntry> {
    table.split(|byte| *byte == b'\n').filter_map(MountEntry::from_mounts).collect()
}

/// Decodes the kernel's octal escapes, such as `\040` for a space. `/proc/swaps` has them too.
pub fn unescape(mut field: &[u8]) -> OsString {
    let mut decoded = Vec::with_capacity(field.len());
    loop {
        field = match field {
            [b'\\', high @ b'0'..=b'3', middle @ b'0'..=b'7', low @ b'0'..=b'7', rest @ ..] => {
                decoded.push((high - b'0') * 64 + (middle - b'0') * 8 + (low - b'0'));
                rest
            }
            [byte, rest @ ..] => {
                decoded.push(*byte);
                rest
            }
            [] => return OsString::from_vec(decoded),
        };
    }
}

fn text(field: &[u8]) -> String {
    String::from_utf8_lossy(field).into_owned()
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStrExt;
    use std::path::Path;

    use super::*;

    #[test]
    fn both_formats_give_the_same_mount_with_any_optional_fields() {
        let expected = |device_number: Option<&str>| MountEntry {
            source: "tank/ost#1".into(),
            point: "/mnt/ost - 1".into(),
            device_number: device_number.map(str::to_owned),
            id: device_number.map(|_| "40".to_owned()),
            root: device_number.map(|_| "/".into()),
            kind: "lustre".to_owned(),
            options: "ro,svname=a".to_owned(),
        };
        for optional in ["", "shared:5 ", "master:1 shared:2 unbindable "] {
            let line =
                format!(r"40 28 0:61 / /mnt/ost\040-\0401 ro {optional}- lustre tank/ost\0431 ro,svname=a");
            assert_eq!(parse_mountinfo(line.as_bytes()), [expected(Some("0:61"))], "{line}");
        }
        assert_eq!(
            parse_mounts(br"tank/ost\0431 /mnt/ost\040-\0401 lustre ro,svname=a 0 0"),
            [expected(None)]
        );
    }

    #[test]
    fn only_complete_escapes_are_decoded_and_only_once() {
        for (field, expected) in [
            (r"a\040b\011c\012d\134e", "a b\tc\nd\\e"),
            (r"\134040", r"\040"),
            (r"\04", r"\04"),
            (r"\048", r"\048"),
            (r"\440", r"\440"),
            (r"\\040", r"\ "),
        ] {
            assert_eq!(unescape(field.as_bytes()), expected, "{field}");
        }
    }

    #[test]
    fn names_that_are_not_utf_8_are_kept() {
        for mounts in [
            parse_mountinfo(b"1 1 0:1 / /mnt/\xff rw - fuse \xfe rw\n2 1 0:2 / /b rw - tmpfs tmpfs rw\n"),
            parse_mounts(b"\xfe /mnt/\xff fuse rw 0 0\ntmpfs /b tmpfs rw 0 0\n"),
        ] {
            assert_eq!(mounts[0].point.as_os_str().as_bytes(), b"/mnt/\xff");
            assert_eq!(mounts[0].source.as_bytes(), b"\xfe");
            assert_eq!(mounts[1].point, Path::new("/b"));
        }
    }

    #[test]
    fn malformed_lines_are_skipped_but_an_empty_source_is_valid() {
        let table = b"\nbroken\n1 1 0:1 / /a rw ext4 /dev/a rw\n2 1 0:2 / /b rw - ext4\n3 1 0:3 / /c rw - tmpfs  rw\n";
        let [mount] = &parse_mountinfo(table)[..] else { panic!("expected one mount") };
        assert!(mount.point == Path::new("/c") && mount.source.is_empty() && mount.has_option("rw"));
        assert_eq!(parse_mounts(b"\nbroken\n/dev/a /a\n"), []);
    }

    #[test]
    fn an_escaped_comma_does_not_start_an_option() {
        let mounts = parse_mounts(br"a /a lustre localflock,x=y\054flock 0 0");
        assert!(mounts[0].has_option("localflock") && !mounts[0].has_option("flock"));
    }
}
