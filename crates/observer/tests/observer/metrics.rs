//! Compares the observer's metrics with the values that the `lustre_collector` crate, on which
//! lustrefs-exporter is built, parses from the same `lctl get_param` output. `data/busy.txt` was captured on
//! a real Lustre 2.17.57.

use std::collections::BTreeSet;
use std::fs;

use crate::printed::{parameters, path};
use coordinatool_observer::sources::Source;
use lustre_collector::{
    HostStats, LustreServiceStats, QuotaKind, Record, Stat, TargetStat, TargetStats, TargetVariant,
};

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

/// Returns the series that lustrefs-exporter produces for a record.
fn series(record: Record) -> Vec<String> {
    let one = |name: &str, value: u64| vec![format!("{name} {value}")];
    match record {
        Record::Host(HostStats::Memused(stat)) => one("lustre_mem_used", stat.value),
        Record::Host(HostStats::MemusedMax(stat)) => one("lustre_mem_used_max", stat.value),
        Record::Host(HostStats::LNetMemUsed(stat)) => one("lustre_lnet_mem_used", stat.value),
        Record::Host(HostStats::HealthCheck(stat)) => one("lustre_health_healthy", stat.value.healthy.into()),
        Record::LustreService(LustreServiceStats::LdlmCanceld(stats)) => {
            service("lustre_ldlm_canceld_stats", &stats)
        }
        Record::LustreService(LustreServiceStats::LdlmCbd(stats)) => service("lustre_ldlm_cbd_stats", &stats),
        Record::Target(stats) => target(stats),
        _ => vec![],
    }
}

fn service(name: &str, stats: &[Stat]) -> Vec<String> {
    stats.iter().map(|stat| format!("{name}{{operation=\"{}\"}} {}", stat.name, stat.samples)).collect()
}

fn component(kind: TargetVariant) -> &'static str {
    match kind {
        TargetVariant::Ost => "ost",
        TargetVariant::Mdt => "mdt",
        TargetVariant::Mgt => "mgt",
    }
}

fn number(name: &str, stat: &TargetStat<u64>) -> Vec<String> {
    vec![format!(
        "{name}{{component=\"{}\",target=\"{}\"}} {}",
        component(stat.kind),
        stat.target.0,
        stat.value
    )]
}

fn recovery(name: &str, kind: TargetVariant, target: &str, value: u64) -> Vec<String> {
    vec![format!("recovery_status{name}{{kind=\"{kind}\",target=\"{target}\"}} {value}")]
}

fn target(stats: TargetStats) -> Vec<String> {
    use TargetStats as T;
    match stats {
        T::KBytesAvail(stat) => number("lustre_available_kilobytes", &stat),
        T::KBytesFree(stat) => number("lustre_free_kilobytes", &stat),
        T::KBytesTotal(stat) => number("lustre_capacity_kilobytes", &stat),
        T::FilesFree(stat) => number("lustre_inodes_free", &stat),
        T::FilesTotal(stat) => number("lustre_inodes_maximum", &stat),
        T::NumExports(stat) => number("lustre_exports_total", &stat),
        T::TotDirty(stat) => number("lustre_exports_dirty_total", &stat),
        T::TotGranted(stat) => number("lustre_exports_granted_total", &stat),
        T::TotPending(stat) => number("lustre_exports_pending_total", &stat),
        T::ContendedLocks(stat) => number("lustre_lock_contended_total", &stat),
        T::ContentionSeconds(stat) => number("lustre_lock_contention_seconds_total", &stat),
        T::LockCount(stat) => number("lustre_lock_count_total", &stat),
        T::LockTimeouts(stat) => number("lustre_lock_timeout_total", &stat),
        T::ConnectedClients(stat) => number("lustre_connected_clients", &stat),
        T::RecoveryStatus(stat) => recovery("", stat.kind, &stat.target, stat.value as u64),
        T::RecoveryCompletedClients(stat) => {
            recovery("_completed_clients", stat.kind, &stat.target, stat.value)
        }
        T::Stats(stat) if stat.kind == TargetVariant::Mdt => {
            let each = |one: &Stat| {
                let labels =
                    format!("{{component=\"mdt\",operation=\"{}\",target=\"{}\"}}", one.name, stat.target.0);
                [
                    ("stats_total", Some(one.samples)),
                    ("stats_time_min", one.min),
                    ("stats_time_max", one.max),
                    ("stats_time_total", one.sum),
                ]
                .into_iter()
                .filter_map(move |(name, value)| Some(format!("lustre_{name}{labels} {}", value?)))
                .collect::<Vec<_>>()
            };
            stat.value.iter().flat_map(each).collect()
        }
        T::Stats(stat) if stat.kind == TargetVariant::Ost => {
            let each = |one: &Stat| {
                let Some(operation) = one.name.strip_suffix("_bytes") else { return vec![] };
                let labels =
                    format!("{{component=\"ost\",operation=\"{operation}\",target=\"{}\"}}", stat.target.0);
                [
                    ("samples_total", Some(one.samples)),
                    ("minimum_size_bytes", one.min),
                    ("maximum_size_bytes", one.max),
                    ("bytes_total", one.sum),
                ]
                .into_iter()
                .filter_map(|(name, value)| Some(format!("lustre_{operation}_{name}{labels} {}", value?)))
                .collect()
            };
            stat.value.iter().flat_map(each).collect()
        }
        T::BrwStats(stat) => {
            let family = |name: &str| match name {
                "pages" => "pages_per_bulk_rw_total",
                "discont_pages" => "discontiguous_pages_total",
                "discont_blocks" => "discontiguous_blocks_total",
                "dio_frags" => "dio_frags",
                "rpc_hist" => "disk_io",
                "io_time" => "io_time_milliseconds_total",
                "disk_iosize" => "disk_io_total",
                "block_maps_msec" => "block_maps_milliseconds_total",
                other => unreachable!("{other}"),
            };
            let mut found = vec![];
            for histogram in &stat.value {
                for bucket in &histogram.buckets {
                    for (operation, count) in [("read", bucket.read), ("write", bucket.write)] {
                        found.push(format!(
                            "lustre_{}{{component=\"{}\",operation=\"{operation}\",size=\"{}\",target=\"{}\"}} {count}",
                            family(&histogram.name),
                            component(stat.kind),
                            bucket.name,
                            stat.target.0
                        ));
                    }
                }
            }
            found
        }
        T::ExportStats(stat) => {
            let mut found = vec![];
            for client in &stat.value {
                for one in &client.stats {
                    let labels = format!(
                        "{{component=\"{}\",name=\"{}\",nid=\"{}\",target=\"{}\",units=\"{}\"}}",
                        component(stat.kind),
                        one.name,
                        client.nid,
                        stat.target.0,
                        one.units
                    );
                    found.push(format!("lustre_client_export_stats{labels} {}", one.samples));
                    let family = match &*one.units {
                        "bytes" => "bytes",
                        "usecs" => "milliseconds",
                        _ => continue,
                    };
                    found.push(format!("lustre_client_export_{family}_total{labels} {}", one.sum.unwrap()));
                }
            }
            found
        }
        T::Oss(stat) if ["ost", "ost_io", "ost_create"].contains(&&*stat.param.0) => {
            units(&format!("lustre_oss_{}_stats", stat.param.0), &stat.stats)
        }
        T::Mds(stat) => units(&format!("lustre_mds_{}_stats", stat.param.0), &stat.stats),
        T::Llite(stat) => {
            let series = |one: &Stat| {
                format!(
                    "lustre_client_stats{{operation=\"{}\",target=\"{}\"}} {}",
                    one.name, stat.target.0, one.samples
                )
            };
            stat.stats.iter().map(series).collect()
        }
        T::Changelog(stat) => {
            vec![format!(
                "lustre_changelog_current_index{{target=\"{}\"}} {}",
                stat.target.0, stat.value.current_index
            )]
        }
        T::QuotaStats(stat) => {
            let pool = if stat.pool == "0x0" { "" } else { &*stat.pool };
            let mut found = vec![];
            for one in &stat.value.stats {
                let labels = format!(
                    "{{accounting=\"{}\",id=\"{}\",manager=\"{}\",pool=\"{pool}\",target=\"{}\"}}",
                    accounting(&stat.value.kind),
                    one.id,
                    stat.manager,
                    stat.target.0
                );
                found.push(format!("lustre_quota_hard{labels} {}", one.limits.hard));
                found.push(format!("lustre_quota_soft{labels} {}", one.limits.soft));
                found.push(format!("lustre_quota_granted{labels} {}", one.limits.granted));
            }
            found
        }
        T::QuotaStatsOsd(stat) => {
            let mut found = vec![];
            for one in &stat.value.stats {
                let labels = format!(
                    "{{accounting=\"{}\",component=\"{}\",id=\"{}\",target=\"{}\"}}",
                    accounting(&stat.value.kind),
                    component(stat.kind),
                    one.id,
                    stat.target.0
                );
                found.push(format!("lustre_quota_used_inodes{labels} {}", one.usage.inodes));
                found.push(format!("lustre_quota_used_kbytes{labels} {}", one.usage.kbytes));
            }
            found
        }
        _ => vec![],
    }
}

fn accounting(kind: &QuotaKind) -> &'static str {
    match kind {
        QuotaKind::Usr => "user",
        QuotaKind::Grp => "group",
        QuotaKind::Prj => "project",
    }
}

fn units(name: &str, stats: &[Stat]) -> Vec<String> {
    let series = |stat: &Stat| {
        format!("{name}{{operation=\"{}\",units=\"{}\"}} {}", stat.name, stat.units, stat.samples)
    };
    stats.iter().map(series).collect()
}

#[test]
fn metrics_match_lustrefs_exporter() {
    let mut expected = BTreeSet::new();
    let mut unread = BTreeSet::new();
    for (name, text) in parameters() {
        // `lctl get_param` starts a multi-line value on a new line.
        let start = if text.lines().count() > 1 { "\n" } else { "" };
        let printed = format!("{name}={start}{text}");
        let parse = match name.ends_with(".recovery_status") {
            true => lustre_collector::parse_recovery_status_output,
            false => lustre_collector::parse_lctl_output,
        };
        match parse(printed.as_bytes()) {
            Ok(records) => expected.extend(records.into_iter().flat_map(series)),
            Err(_) => drop(unread.insert(name.rsplit('.').next().unwrap().to_owned())),
        }
    }
    println!("parameters that lustre_collector cannot parse: {unread:?}");
    let ours = ours();
    let missing: Vec<_> = expected.difference(&ours).collect();
    assert!(missing.is_empty(), "{missing:#?}");
    assert!(expected.len() > 300, "{}", expected.len());

    // The only extra series allowed are those of metrics that this version of `lustre_collector` lacks.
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
