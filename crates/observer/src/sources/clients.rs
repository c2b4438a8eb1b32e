//! The `clients` source: the clients that are connected to this server's targets.

use serde_json::{Value, json};

use super::{Activity, MAX_BUSIEST_PER_TARGET};
use crate::formats::stats::{self, Operation};
use crate::metrics::{Family, Metrics};
use crate::parameters::Parameters;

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
pub fn read(parameters: &Parameters, metrics: &mut Metrics) -> Value {
    let mut targets = Vec::new();
    for (component, kind) in [("mdt", "mdt"), ("ost", "obdfilter")] {
        for target in parameters.names(kind) {
            let exports = format!("{kind}/{target}/exports");
            let nids = parameters.names(&exports);
            let connected = (component == "mdt")
                .then(|| nids.iter().map(|nid| clients(parameters, &format!("{exports}/{nid}"))).sum());
            if let Some(clients) = connected {
                metrics.add(&CONNECTED, &[("component", component), ("target", &target)], clients);
            }
            let mut busy: Vec<(u64, String, String)> = Vec::new();
            for nid in nids {
                let Some(text) = parameters.text(&format!("{exports}/{nid}/stats")) else { continue };
                busy.push((stats::operations(&text).map(weight).sum(), nid, text));
            }
            busy.sort_by(|a, b| b.0.cmp(&a.0).then_with(|| a.1.cmp(&b.1)));
            busy.truncate(MAX_BUSIEST_PER_TARGET);
            for (_, nid, text) in &busy {
                for operation in stats::operations(text) {
                    add(operation, component, nid, &target, metrics);
                }
            }
            let busy: Vec<_> =
                busy.iter().map(|(_, nid, text)| Activity::of(nid, stats::totals(text))).collect();
            targets.push(json!({ "target": target, "clients": connected, "busiest": busy }));
        }
    }
    json!({ "targets": targets })
}

/// Counts the client mounts of one NID. UUIDs that end in `_UUID` belong to other servers and are not
/// counted.
fn clients(parameters: &Parameters, export: &str) -> u64 {
    let text = parameters.text(&format!("{export}/uuid")).unwrap_or_default();
    text.lines().filter(|uuid| !uuid.is_empty() && !uuid.ends_with("_UUID")).count() as u64
}

/// Returns an operation's contribution to the ranking of clients: bytes for transfers, the call count
/// otherwise.
fn weight(operation: Operation<'_>) -> u64 {
    match (operation.unit, operation.values) {
        ("bytes", Some(values)) => values.sum,
        _ => operation.samples,
    }
}

fn add(operation: Operation<'_>, component: &str, nid: &str, target: &str, metrics: &mut Metrics) {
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
