//! Compares the observer's metrics with those of lustrefs-exporter.
//!
//! `data/busy.txt` is output of `lctl get_param` on a real Lustre 2.17.57. `data/busy-exporter.txt` has the values
//! that the exporter's parser, the crate `lustre_collector` 0.12, reads from it, under the exporter's metric names.

use std::collections::BTreeSet;
use std::fs;

use crate::printed::{parameters, path};
use coordinatool_observer::sources::Source;

/// Returns the observer's series as `name{labels} value`, without HELP and TYPE lines.
fn ours() -> BTreeSet<String> {
    let root = tempfile::tempdir().unwrap();
    for (name, text) in parameters() {
        let directory = match name.as_str() {
            "lnet_memused" => "sys/kernel/debug/lnet",
            _ if name.contains("stats") => "sys/kernel/debug/lustre",
            _ => "sys/fs/lustre",
        };
        let path = root.path().join(directory).join(path(&name));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let sources = [Source::Host, Source::Targets, Source::Clients, Source::Jobs, Source::Usage];
    let text: String = sources.map(|source| source.read(root.path()).metrics.text()).concat();
    text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
}

#[test]
fn metrics_match_lustrefs_exporter() {
    let expected: BTreeSet<_> =
        include_str!("../data/busy-exporter.txt").lines().map(str::to_owned).collect();
    let ours = ours();
    let missing: Vec<_> = expected.difference(&ours).collect();
    assert!(missing.is_empty(), "{missing:#?}");
    assert!(expected.len() > 300, "{}", expected.len());

    // The only extra series allowed are those of metrics that this version of the exporter lacks.
    let newer = ["_start_time", "lustre_osp_", "lustre_job_", "recovery_status_duration", "get_page"];
    assert!(ours.iter().any(|line| line.starts_with("lustre_get_page_total") && line.ends_with(" 91")));
    let more: Vec<_> =
        ours.difference(&expected).filter(|line| !newer.iter().any(|name| line.contains(name))).collect();
    assert!(more.is_empty(), "{more:#?}");
}

/// The values are from two real OSTs: one on a device with a delay of 2 s, and one on a suspended device.
#[test]
fn a_delayed_or_suspended_device_is_visible() {
    let root = tempfile::tempdir().unwrap();
    let histogram = "I/O time (1/1000s)     ios   % cum % |  ios         % cum %\n\
        1:\t\t0 0 0 | 15 11 11\n2K:\t\t0 0 0 | 7 5 98\n4K:\t\t0 0 0 | 2 1 100\n";
    for (path, text) in [
        ("sys/fs/lustre/osd-ldiskfs/a-OST0002/brw_stats", histogram),
        ("sys/fs/lustre/osd-ldiskfs/a-OST0002/mntdev", "/dev/mapper/ost2\n"),
        ("sys/block/dm-4/dm/name", "ost2\n"),
        ("sys/class/block/dm-4/stat", "166 0 12170 992 3899 0 101416 92400 0 11452 93396 3 0 4194312 4 0 0"),
        ("sys/fs/ldiskfs/dm-4/journal_task", "414\n"),
        ("proc/414/stat", "414 (jbd2/dm-4-8) D 2 0 0 0 -1 2359360 0"),
    ] {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let targets = Source::Targets.read(root.path()).facts;
    assert_eq!(targets["targets"][0]["bulk_io"]["write_wait_microseconds"], 16_896_000);
    let expected = serde_json::json!({"completed": 4065, "wait_ms": 93392, "in_flight": 0, "busy_ms": 11452,
        "journal_blocked": true});
    assert_eq!(Source::Disks.read(root.path()).facts["disks"]["a-OST0002"], expected);
}
