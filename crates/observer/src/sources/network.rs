//! The `network` source: LNet interfaces, routes and statistics from `lnetctl`, and lost connections to
//! targets.

use std::fs;
use std::path::Path;

use coordinatool_observer_api::network::{Interface, Network, Route};
use serde_json::{Value, json};

use super::command::{is_installed, output_of};
use super::connections;
use crate::formats::network::{interfaces, numbers, routes, tcp_segments};
use crate::metrics::{Family, Metrics};
use crate::parameters::Parameters;

static SENT: Family = Family::counter("lustre_send_count_total", "LNet messages sent");
static RECEIVED: Family = Family::counter("lustre_receive_count_total", "LNet messages received");
static DROPPED: Family = Family::counter("lustre_drop_count_total", "LNet messages dropped");
static HEALTH: Family =
    Family::gauge("lustre_health_value", "Health value of an LNet interface; 1000 means fully healthy");
static SENSITIVITY: Family = Family::gauge(
    "lustre_health_sensitivity",
    "Amount by which each failure lowers the health value of an LNet interface",
);
static BYTES: [(&str, Family); 3] = [
    ("send_length", Family::counter("lustre_send_bytes_total", "Bytes sent over LNet")),
    ("recv_length", Family::counter("lustre_receive_bytes_total", "Bytes received over LNet")),
    ("drop_length", Family::counter("lustre_drop_bytes_total", "Bytes dropped by LNet")),
];

/// Adds the LNet metrics and returns the JSON of this source. On a host that has neither `lnetctl` nor the
/// LNet module, there are no interfaces and no error is recorded.
pub(crate) fn read(parameters: &Parameters, root: &Path, metrics: &mut Metrics) -> Value {
    let disconnected = connections::unusable(parameters);
    let has_lnet = is_installed("lnetctl") || root.join("sys/module/lnet").exists();
    let networks = if has_lnet { lnetctl(parameters, &["net", "show", "-v", "4"]) } else { None };
    let Some(networks) = networks else { return json!({ "interfaces": [], "disconnected": disconnected }) };

    let interfaces = interfaces(&networks);
    if interfaces.is_empty() {
        // A configured LNet has at least the loopback interface.
        parameters.note_problem("lnetctl net show lists no interface: LNet is not configured".to_owned());
    }
    for interface in &interfaces {
        measure(interface, metrics);
    }

    add_global_metrics(parameters, metrics);
    let routes = read_routes(parameters);
    let tcp_segments = read_tcp_segments(root, &interfaces);
    json!(Network { interfaces, routes, disconnected, tcp_segments })
}

/// The counters cover all TCP traffic of the host, so they say nothing about an LNet that does not use TCP.
fn read_tcp_segments(root: &Path, interfaces: &[Interface]) -> Option<[u64; 2]> {
    if !interfaces.iter().any(|interface| interface.nid.contains("@tcp")) {
        return None;
    }
    tcp_segments(&fs::read_to_string(root.join("proc/net/snmp")).ok()?)
}

fn read_routes(parameters: &Parameters) -> Vec<Route> {
    match output_of("lnetctl", &["route", "show", "-v"]) {
        Ok(text) => return routes(&text),
        // With netlink, an empty list can be an error (`lnet_route_show_dump`, lnet/lnet/api-ni.c).
        Err(error) if error.message.contains("No routes found") => {}
        Err(error) => parameters.note_problem(error.to_string()),
    }
    Vec::new()
}

/// Returns the output of `lnetctl`, or records its failure as a problem.
fn lnetctl(parameters: &Parameters, arguments: &[&str]) -> Option<String> {
    output_of("lnetctl", arguments).inspect_err(|error| parameters.note_problem(error.to_string())).ok()
}

/// Adds the metrics that belong to no single interface.
fn add_global_metrics(parameters: &Parameters, metrics: &mut Metrics) {
    let statistics = lnetctl(parameters, &["stats", "show"]).unwrap_or_default();
    let statistics = numbers(&statistics);
    for (name, family) in &BYTES {
        if let Some(bytes) = statistics.get(name) {
            metrics.add(family, &[], *bytes);
        }
    }

    let settings = lnetctl(parameters, &["global", "show"]).unwrap_or_default();
    if let Some(sensitivity) = numbers(&settings).get("health_sensitivity") {
        metrics.add(&SENSITIVITY, &[], *sensitivity);
    }
}

fn measure(interface: &Interface, metrics: &mut Metrics) {
    let labels = [("nid", &*interface.nid)];
    let counts = [
        (&SENT, interface.send_count),
        (&RECEIVED, interface.recv_count),
        (&DROPPED, interface.drop_count),
        (&HEALTH, interface.health),
    ];
    for (family, count) in counts {
        if let Some(count) = count {
            metrics.add(family, &labels, count);
        }
    }
}
