//! Simulates the quota files of targets and of the quota master.

use std::path::Path;

use super::lustre_files::write;

const KIB_PER_TIB: u64 = 1 << 30;
const GRACE_SECONDS: u64 = 3 * 24 * 3600;
/// The names of each quota type in Lustre's files, and an offset for its ids.
const KINDS: [(&str, &str, u64); 3] =
    [("user", "usr", 0), ("group", "grp", 4000), ("project", "prj", 10_000)];
/// Each id with its TiB per OST, its files per MDT and its soft limit in TiB.
const OWNERS: [(u64, u64, u64, u64); 4] = [
    (1041, 26, 9_000_000, 400),
    (2210, 14, 56_000_000, 300),
    (3307, 9, 3_000_000, 100),
    (3412, 2, 400_000, 100),
];
const SOFT_FILE_LIMIT: u64 = 100_000_000;

/// Writes the accounting files into the parameter directory of a target's backing device.
pub fn write_usage(disk: &Path, target: &str) {
    // The usage grows with the number of targets, so a large site would have an alert for enforced limits.
    write(disk.join("quota_slave/info"), "quota enabled:  none");
    for (kind, short, offset) in KINDS {
        let mut text = format!("{short}_accounting:");
        for (id, tebibytes, files, _) in OWNERS {
            let kilobytes = if target.contains("-OST") { tebibytes * KIB_PER_TIB } else { files };
            text += &format!("\n- id: {}\n  usage: {{ inodes: {files}, kbytes: {kilobytes} }}", id + offset);
        }
        write(disk.join(format!("quota_slave/acct_{kind}")), text);
    }
}

pub fn write_limits(root: &Path, file_system: &str, now: u64) {
    for (_, short, offset) in KINDS {
        for manager in ["dt", "md"] {
            let mut text = format!("global_pool0_{manager}_{short}");
            for (id, _, _, tebibytes) in OWNERS {
                let soft = if manager == "dt" { tebibytes * KIB_PER_TIB } else { SOFT_FILE_LIMIT };
                text += &format!(
                    "\n- id: {}\n  limits: {{ hard: {}, soft: {soft}, granted: 0, time: {} }}",
                    id + offset,
                    2 * soft,
                    now + GRACE_SECONDS
                );
            }
            write(
                root.join(format!("sys/fs/lustre/qmt/{file_system}-QMT0000/{manager}-0x0/glb-{short}")),
                text,
            );
        }
    }
}
