//! LNet, as `lnetctl` tells of it.

use serde_json::{Value, json};

use super::output_of;
use crate::formats::network::{Interface, interfaces, numbers};
use crate::metrics::{Family, Metrics};
use crate::parameters::Parameters;

static SENT: Family = Family::counter("lustre_send_count_total", "Messages sent");
static RECEIVED: Family = Family::counter("lustre_receive_count_total", "Messages received");
static DROPPED: Family = Family::counter("lustre_drop_count_total", "Messages dropped");
static HEALTH: Family = Family::gauge("lustre_health_value", "Health of an interface: 1000 when all is well");
static SENSITIVITY: Family =
    Family::gauge("lustre_health_sensitivity", "By how much a failure lowers the health of an interface");
static BYTES: [(&str, Family); 3] = [
    ("send_length", Family::counter("lustre_send_bytes_total", "Bytes sent")),
    ("recv_length", Family::counter("lustre_receive_bytes_total", "Bytes received")),
    ("drop_length", Family::counter("lustre_drop_bytes_total", "Bytes dropped")),
];

/// Reads it.
pub fn read(parameters: &Parameters, metrics: &mut Metrics) -> Value {
    let ask = |arguments: &[&str]| {
        lnetctl(arguments).unwrap_or_else(|problem| {
            parameters.note_problem(problem);
            String::new()
        })
    };
    let (shown, counted, settings) =
        (ask(&["net", "show", "-v", "4"]), ask(&["stats", "show"]), ask(&["global", "show"]));
    let interfaces = interfaces(&shown);
    for interface in &interfaces {
        measure(interface, metrics);
    }
    let counted = numbers(&counted);
    for (name, family) in &BYTES {
        if let Some(bytes) = counted.get(name) {
            metrics.add(family, &[], *bytes);
        }
    }
    if let Some(sensitivity) = numbers(&settings).get("health_sensitivity") {
        metrics.add(&SENSITIVITY, &[], *sensitivity);
    }
    json!({ "interfaces": interfaces })
}

fn measure(interface: &Interface, metrics: &mut Metrics) {
    let labels = [("nid", &*interface.nid)];
    let counts =
        [(&SENT, interface.send_count), (&RECEIVED, interface.recv_count), (&DROPPED, interface.drop_count)];
    for (family, count) in counts {
        metrics.add(family, &labels, count);
    }
    if let Some(health) = interface.health {
        metrics.add(&HEALTH, &labels, health);
    }
}

fn lnetctl(arguments: &[&str]) -> Result<String, String> {
    output_of("lnetctl", arguments)
}
