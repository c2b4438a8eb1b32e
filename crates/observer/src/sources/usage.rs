//! The `usage` source: quota usage and limits of users, groups and projects.

use serde_json::Value;

use super::component;
use super::quotas::Quotas;
use crate::formats::quota::records;
use crate::metrics::{Family, Metrics};
use crate::parameters::Parameters;

static USED_INODES: Family =
    Family::gauge("lustre_quota_used_inodes", "Inodes used by a user, group or project");
static USED_SPACE: Family =
    Family::gauge("lustre_quota_used_kbytes", "Space used by a user, group or project, in KiB");
static HARD: Family = Family::gauge(
    "lustre_quota_hard",
    "Hard quota limit, in KiB if the manager label is dt, in inodes if it is md",
);
static SOFT: Family = Family::gauge(
    "lustre_quota_soft",
    "Soft quota limit, in KiB if the manager label is dt, in inodes if it is md",
);
static GRANTED: Family = Family::gauge(
    "lustre_quota_granted",
    "Quota that the quota master has granted to targets, in the same unit as the limits",
);

/// The quota types: the abbreviation in limit file names, and the label value.
const KINDS: [(&str, &str); 3] = [("usr", "user"), ("grp", "group"), ("prj", "project")];

/// Adds the quota metrics and returns the JSON of this source.
pub fn read(parameters: &Parameters, metrics: &mut Metrics) -> Value {
    let mut quotas = Quotas::default();
    for directory in parameters.names("") {
        if !directory.starts_with("osd-") {
            continue;
        }
        for target in parameters.names(&directory) {
            let Some(component) = component(&target) else { continue };
            for (_, kind) in KINDS {
                let path = format!("{directory}/{target}/quota_slave/acct_{kind}");
                let text = parameters.text(&path).unwrap_or_default();
                quotas.add_usage(&target, kind, &text);
                for (id, [inodes, kilobytes]) in records(&text, ["inodes", "kbytes"]) {
                    let id = id.to_string();
                    let labels =
                        [("accounting", kind), ("component", component), ("id", &*id), ("target", &*target)];
                    metrics.add(&USED_INODES, &labels, inodes);
                    metrics.add(&USED_SPACE, &labels, kilobytes);
                }
            }
        }
    }
    for master in parameters.names("qmt") {
        for pool in parameters.names(&format!("qmt/{master}")) {
            limits(parameters, &master, &pool, &mut quotas, metrics);
        }
    }
    quotas.into_json()
}

/// Adds the quota limits of one pool. `directory` is `dt-0x0` for space on all OSTs, `md-0x0` for inodes, or
/// for example `dt-flash` for an OST pool.
fn limits(
    parameters: &Parameters,
    master: &str,
    directory: &str,
    quotas: &mut Quotas,
    metrics: &mut Metrics,
) {
    let Some((manager, pool)) =
        directory.split_once('-').filter(|(manager, _)| ["dt", "md"].contains(manager))
    else {
        return;
    };
    let pool = if pool == "0x0" { "" } else { pool };
    for (file, kind) in KINDS {
        let text = parameters.text(&format!("qmt/{master}/{directory}/glb-{file}")).unwrap_or_default();
        quotas.add_limits(master, directory, kind, &text);
        for (id, limits) in records(&text, ["hard", "soft", "granted"]) {
            let id = id.to_string();
            let labels = [
                ("accounting", kind),
                ("id", &*id),
                ("manager", manager),
                ("pool", pool),
                ("target", master),
            ];
            for (family, limit) in [&HARD, &SOFT, &GRANTED].into_iter().zip(limits) {
                metrics.add(family, &labels, limit);
            }
        }
    }
}
