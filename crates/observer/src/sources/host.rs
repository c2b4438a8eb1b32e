//! The `host` source: the server's Lustre version, health, memory use and RPC service statistics.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use coordinatool_observer_api::host::{Health, Host};
use serde_json::{Value, json};

use crate::formats::{nrs, stats};
use crate::metrics::{Family, Metrics};
use crate::parameters::Parameters;

static HEALTHY: Family =
    Family::gauge("lustre_health_healthy", "1 if Lustre's health_check reports healthy, otherwise 0");
static MEMORY: Family = Family::gauge("lustre_mem_used", "Memory used by Lustre, in bytes");
static MEMORY_MAX: Family = Family::counter("lustre_mem_used_max", "Peak memory used by Lustre, in bytes");
static NETWORK_MEMORY: Family = Family::gauge("lustre_lnet_mem_used", "Memory used by LNet, in bytes");

/// The statistics file of each RPC service, and the metric for its operation counts.
static SERVICES: [(&str, Family); 11] = [
    ("mds/MDS/mdt/stats", Family::gauge("lustre_mds_mdt_stats", "Requests to the MDS")),
    (
        "mds/MDS/mdt_fld/stats",
        Family::gauge(
            "lustre_mds_mdt_fld_stats",
            "Requests to the FID location database (FLD) service of the MDS",
        ),
    ),
    ("mds/MDS/mdt_io/stats", Family::gauge("lustre_mds_mdt_io_stats", "I/O requests to the MDS")),
    (
        "mds/MDS/mdt_out/stats",
        Family::gauge("lustre_mds_mdt_out_stats", "Requests from other MDTs to the MDS"),
    ),
    (
        "mds/MDS/mdt_readpage/stats",
        Family::gauge("lustre_mds_mdt_readpage_stats", "Directory read (readpage) requests to the MDS"),
    ),
    (
        "mds/MDS/mdt_seqm/stats",
        Family::gauge("lustre_mds_mdt_seqm_stats", "Requests to the MDS for metadata FID sequences"),
    ),
    (
        "mds/MDS/mdt_seqs/stats",
        Family::gauge("lustre_mds_mdt_seqs_stats", "Requests to the MDS for FID super sequences"),
    ),
    (
        "mds/MDS/mdt_setattr/stats",
        Family::gauge("lustre_mds_mdt_setattr_stats", "Attribute change (setattr) requests to the MDS"),
    ),
    ("ost/OSS/ost/stats", Family::gauge("lustre_oss_ost_stats", "Requests to the OSS")),
    ("ost/OSS/ost_io/stats", Family::gauge("lustre_oss_ost_io_stats", "I/O requests to the OSS")),
    (
        "ost/OSS/ost_create/stats",
        Family::gauge("lustre_oss_ost_create_stats", "Object creation requests to the OSS"),
    ),
];

/// The statistics file of each lock (LDLM) service, the metric for its operation counts, and the metric for
/// the start time of its counters.
static LOCK_SERVICES: [(&str, Family, Family); 2] = [
    (
        "ldlm/services/ldlm_canceld/stats",
        Family::counter("lustre_ldlm_canceld_stats", "Lock cancellation requests"),
        Family::gauge(
            "lustre_ldlm_canceld_stats_start_time",
            "Unix time at which the lock cancellation counters started",
        ),
    ),
    (
        "ldlm/services/ldlm_cbd/stats",
        Family::counter("lustre_ldlm_cbd_stats", "Lock callback requests"),
        Family::gauge(
            "lustre_ldlm_cbd_stats_start_time",
            "Unix time at which the lock callback counters started",
        ),
    ),
];

/// Adds the host metrics and returns the JSON of this source.
pub(crate) fn read(parameters: &Parameters, root: &Path, metrics: &mut Metrics) -> Value {
    add_memory_metrics(parameters, metrics);
    let queue_waits = read_services(parameters, metrics);
    add_lock_service_metrics(parameters, metrics);
    let health = health(parameters, metrics);
    let version = parameters.text("version").map(|text| version(&text).to_owned());

    json!(Host {
        version,
        health,
        load: proc_file(root, "loadavg").split(' ').next().and_then(|load| load.parse().ok()),
        cpu_ticks: cpu_ticks(&proc_file(root, "stat")),
        memory_used: memory_used(&proc_file(root, "meminfo")),
        queue_waits: queue_waits.into_iter().map(|(service, waits)| (service.to_owned(), waits)).collect(),
        rate_limited: rate_limited_services(parameters).into_iter().map(str::to_owned).collect(),
    })
}

fn add_memory_metrics(parameters: &Parameters, metrics: &mut Metrics) {
    let sizes = [(&MEMORY, "memused"), (&MEMORY_MAX, "memused_max"), (&NETWORK_MEMORY, "lnet_memused")];
    for (family, parameter) in sizes {
        if let Some(bytes) = parameters.number(parameter) {
            metrics.add(family, &[], bytes);
        }
    }
}

/// Adds the metrics of the RPC services. Returns each service's requests, and the microseconds for which they
/// have waited for a thread (`ptlrpc_server_handle_request`, lustre/ptlrpc/service.c).
fn read_services(parameters: &Parameters, metrics: &mut Metrics) -> BTreeMap<&'static str, [u64; 2]> {
    let mut queue_waits = BTreeMap::new();
    for (path, family) in &SERVICES {
        let text = parameters.text(path).unwrap_or_default();
        for operation in stats::operations(&text) {
            let labels = [("operation", operation.name), ("units", operation.unit)];
            metrics.add(family, &labels, operation.samples);

            if operation.name == "req_waittime"
                && let Some(microseconds) = operation.sum
                && let Some(service) = path.rsplit('/').nth(1)
            {
                queue_waits.insert(service, [operation.samples, microseconds]);
            }
        }
    }
    queue_waits
}

/// Returns the services in which an NRS policy is holding requests back on purpose. A lack of free threads
/// also makes requests wait in the policy's queue. A service is therefore returned only if most of its
/// threads are idle.
fn rate_limited_services(parameters: &Parameters) -> Vec<&'static str> {
    let mut services = Vec::new();
    for directory in SERVICES.iter().filter_map(|(path, _)| path.strip_suffix("/stats")) {
        let requests =
            nrs::requests(&parameters.text(&format!("{directory}/nrs_policies")).unwrap_or_default());
        if requests.queued_by_limit == 0 {
            continue;
        }

        let threads = parameters.number(&format!("{directory}/threads_started")).unwrap_or(0);
        if requests.active < threads / 2 {
            services.extend(directory.rsplit('/').next());
        }
    }
    services
}

fn add_lock_service_metrics(parameters: &Parameters, metrics: &mut Metrics) {
    for (path, family, start) in &LOCK_SERVICES {
        let text = parameters.text(path).unwrap_or_default();
        if let Some(time) = stats::start_time(&text) {
            metrics.add(start, &[], time);
        }
        for operation in stats::operations(&text) {
            metrics.add(family, &[("operation", operation.name)], operation.samples);
        }
    }
}

/// Returns an empty text if the file cannot be read. The values from it are then reported as unknown.
fn proc_file(root: &Path, name: &str) -> String {
    fs::read_to_string(root.join("proc").join(name)).unwrap_or_default()
}

/// Returns the busy and total CPU ticks from `/proc/stat`. The fourth and fifth fields are idle time. Fields
/// after the eighth are already included in earlier ones (proc_stat(5)).
fn cpu_ticks(stat: &str) -> Option<[u64; 2]> {
    let words = stat.lines().next()?.strip_prefix("cpu ")?.split_ascii_whitespace();
    let ticks: Vec<u64> = words.take(8).map_while(|word| word.parse().ok()).collect();
    let all: u64 = ticks.iter().sum();
    Some([all - ticks.get(3)? - ticks.get(4)?, all])
}

/// Returns the used fraction of memory, from 0 to 1. Caches do not count as used.
fn memory_used(meminfo: &str) -> Option<f64> {
    let size = |name| meminfo.split_once(name)?.1.split_ascii_whitespace().next()?.parse::<f64>().ok();
    Some(1.0 - size("MemAvailable:")? / size("MemTotal:")?)
}

/// Extracts the version number. Older Lustre versions print `lustre: 2.12.9` followed by more lines.
pub(super) fn version(text: &str) -> &str {
    let first = text.lines().next().unwrap_or_default();
    first.strip_prefix("lustre:").unwrap_or(first).trim()
}

/// Reads `health_check`, whose last line is `healthy`, `LBUG` or `NOT HEALTHY`.
fn health(parameters: &Parameters, metrics: &mut Metrics) -> Option<Health> {
    let text = parameters.text("health_check")?;
    let state = text.trim().lines().last()?.trim();
    metrics.add(&HEALTHY, &[], u64::from(state == "healthy"));

    // In Lustre 2.15 and 2.16, a second file in debugfs names the devices (`health_check_seq_show`,
    // lustre/obdclass/obd_sysfs.c). Reading it repeats the check.
    let details = if state == "healthy" { Vec::new() } else { parameters.texts("health_check") };
    let unhealthy: BTreeSet<&str> =
        details.iter().flat_map(|text| text.lines()).filter_map(unhealthy_target).collect();
    for target in &unhealthy {
        metrics.add(&HEALTHY, &[("target", target)], 0);
    }
    Some(Health {
        state: state.to_owned(),
        unhealthy_targets: unhealthy.into_iter().map(str::to_owned).collect(),
    })
}

/// Returns the target in a line such as `device testfs0-OST0001-osd reported unhealthy`.
fn unhealthy_target(line: &str) -> Option<&str> {
    let device = line.strip_prefix("device ")?.strip_suffix(" reported unhealthy")?;
    Some(device.strip_suffix("-osd").unwrap_or(device))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_health_check() {
        let named = "lustre_health_healthy 0\nlustre_health_healthy{target=\"testfs0-OST0001\"} 0\n";
        // Columns: the file in sysfs, the file in debugfs, and the expected state, targets and series.
        for (sysfs, debugfs, state, unhealthy, series) in [
            ("healthy\n", "", "healthy", vec![], "lustre_health_healthy 1\n"),
            ("LBUG\n", "", "LBUG", vec![], "lustre_health_healthy 0\n"),
            (
                "device testfs0-OST0001 reported unhealthy\nNOT HEALTHY\n",
                "",
                "NOT HEALTHY",
                vec!["testfs0-OST0001"],
                named,
            ),
            (
                "NOT HEALTHY\n",
                "device testfs0-OST0001-osd reported unhealthy\ndevice testfs0-OST0001 reported unhealthy\n",
                "NOT HEALTHY",
                vec!["testfs0-OST0001"],
                named,
            ),
        ] {
            let root = tempfile::tempdir().unwrap();
            for (directory, text) in [("sys/fs/lustre", sysfs), ("sys/kernel/debug/lustre", debugfs)] {
                fs::create_dir_all(root.path().join(directory)).unwrap();
                fs::write(root.path().join(directory).join("health_check"), text).unwrap();
            }

            let mut metrics = Metrics::default();
            let found = health(&Parameters::below(root.path()), &mut metrics);
            assert_eq!(json!(found), json!({ "state": state, "unhealthy_targets": unhealthy }));
            assert!(metrics.text().ends_with(series), "{sysfs}");
        }
    }

    #[test]
    fn a_service_is_rate_limited_only_while_its_threads_are_idle() {
        for (queued, active, expected) in [(3, 0, vec!["mdt"]), (3, 6, vec![]), (0, 0, vec![])] {
            let root = tempfile::tempdir().unwrap();
            let service = root.path().join("sys/fs/lustre/mds/MDS/mdt");
            let policies = format!("  - name: tbf uid\n    queued: {queued}\n    active: {active}\n");
            fs::create_dir_all(&service).unwrap();
            fs::write(service.join("nrs_policies"), policies).unwrap();
            fs::write(service.join("threads_started"), "6\n").unwrap();

            assert_eq!(rate_limited_services(&Parameters::below(root.path())), expected);
        }
    }

    #[test]
    fn versions() {
        assert_eq!(version("2.17.57\n"), "2.17.57");
        assert_eq!(version("lustre: 2.12.9\nkernel: patchless\n"), "2.12.9");
    }
}
