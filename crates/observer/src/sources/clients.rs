//! The `clients` source: the clients that are connected to this server's targets.

use std::time::Duration;

use coordinatool_observer_api::activity::{ConnectedClients, TargetActivity};
use serde_json::Value;

use super::ranked::{self, Target};
use crate::formats::job_stats::Entry;
use crate::formats::stats::{self, Operation};
use crate::metrics::{Family, Metrics};
use crate::parameters::Parameters;
use crate::ranking::{Baseline, Ranker};

static CONNECTED: Family =
    Family::gauge("lustre_connected_clients", "Clients that have mounted the file system");
static OPERATIONS: Family =
    Family::counter("lustre_client_export_stats", "Number of operations by each of the busiest clients");
static TIME: Family = Family::counter(
    "lustre_client_export_milliseconds_total",
    "Total operation time of each of the busiest clients, in microseconds (the metric name follows \
         lustrefs-exporter)",
);
static BYTES: Family =
    Family::counter("lustre_client_export_bytes_total", "Bytes transferred by each of the busiest clients");

/// Adds the client metrics and returns the JSON of this source.
pub(crate) fn read(parameters: &Parameters, baseline: &mut Baseline, metrics: &mut Metrics) -> Value {
    ranked::read(parameters, baseline, None, |target, ranker, now| {
        Some(read_target(parameters, target, ranker, now, metrics))
    })
}

/// Ranks the clients of one target, and returns the target's facts. Only the busiest clients get metrics.
/// Connected clients are counted only on an MDT.
fn read_target(
    parameters: &Parameters,
    target: &Target,
    ranker: &mut Ranker,
    now: Duration,
    metrics: &mut Metrics,
) -> TargetActivity {
    let Target { name, component, directory } = target;
    let exports = format!("{directory}/exports");
    let nids = parameters.names(&exports);

    // Count the connected clients only on an MDT. Every client connects to each MDT, but drops its connection
    // to an OST that it does not use.
    let mut connected = None;
    if *component == "mdt" {
        let count = nids.iter().map(|nid| count_mounts(parameters, &format!("{exports}/{nid}"))).sum();
        metrics.add(&CONNECTED, &[("component", component), ("target", name)], count);
        connected = Some(count);
    }

    // The ranker takes each entry as a `Result`, because reading `job_stats` can fail. The entries of clients
    // are always `Ok`.
    let entries =
        nids.iter().filter_map(|nid| Some(Entry::of_client(nid, &read_stats(parameters, &exports, nid)?)));
    let Ok(mut ranked) = ranker.rank_target(name, now, entries.map(Ok::<_, !>));
    if ranked.exceeds_limit {
        parameters.note_problem(format!("too many clients on {name} to rank all of them"));
    }

    // The metrics also need the units, which the ranked entries lack. Read the files of the busiest clients
    // again. That is cheaper than keeping the files of all clients in memory.
    for client in &ranked.busiest {
        let text = read_stats(parameters, &exports, &client.id).unwrap_or_default();
        for operation in stats::operations(&text) {
            add_metrics(operation, component, &client.id, name, metrics);
        }
    }

    ranked.facts.connected = Some(ConnectedClients { clients: connected });
    ranked.facts
}

fn read_stats(parameters: &Parameters, exports: &str, nid: &str) -> Option<String> {
    parameters.text(&format!("{exports}/{nid}/stats"))
}

/// Counts the client mounts of one NID. UUIDs that end in `_UUID` belong to other servers and are not
/// counted.
fn count_mounts(parameters: &Parameters, export: &str) -> u64 {
    let text = parameters.text(&format!("{export}/uuid")).unwrap_or_default();
    text.lines().filter(|uuid| !uuid.is_empty() && !uuid.ends_with("_UUID")).count() as u64
}

fn add_metrics(operation: Operation<'_>, component: &str, nid: &str, target: &str, metrics: &mut Metrics) {
    let labels = [
        ("component", component),
        ("name", operation.name),
        ("nid", nid),
        ("target", target),
        ("units", operation.unit),
    ];
    metrics.add(&OPERATIONS, &labels, operation.samples);
    let Some(values) = operation.values else { return };
    match operation.unit {
        "bytes" => metrics.add(&BYTES, &labels, values.sum),
        "usecs" => metrics.add(&TIME, &labels, values.sum),
        _ => {}
    }
}
