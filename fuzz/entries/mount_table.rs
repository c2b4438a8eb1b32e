//! Fuzzes the parser of the kernel's mount table.

use std::os::unix::ffi::OsStrExt;

use coordinatool_system::mount_table::{parse_mountinfo, parse_mounts};

/// Parses the input as a table. Then checks that the input, used as a name and escaped as by the kernel,
/// comes back unchanged from both formats.
pub fn table(data: &[u8]) {
    let lines = data.split(|byte| *byte == b'\n').count();
    assert!(parse_mountinfo(data).len() <= lines && parse_mounts(data).len() <= lines);

    let name = &escape(data)[..];
    let mountinfo = [b"1 1 0:1 ", name, b" ", name, b" rw shared:1 - lustre ", name, b" rw\n"].concat();
    let mounts = [name, b" ", name, b" lustre rw 0 0\n"].concat();
    for entries in [parse_mountinfo(&mountinfo), parse_mounts(&mounts)] {
        assert_eq!(entries.len(), 1);
        let entry = &entries[0];
        assert_eq!((entry.source.as_bytes(), entry.point.as_os_str().as_bytes()), (data, data));
        assert!(entry.kind == "lustre" && entry.has_option("rw"));
    }
}

fn escape(name: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::new();
    for &byte in name {
        if b" \t\n\\#".contains(&byte) {
            escaped.extend(format!("\\{byte:03o}").bytes());
        } else {
            escaped.push(byte);
        }
    }
    escaped
}
