//! What users, groups and projects have, and may have.

use serde_json::{Value, json};

use super::component;
use crate::formats::quota::records;
use crate::metrics::{Family, Metrics};
use crate::parameters::Parameters;

static USED_INODES: Family = Family::gauge("lustre_quota_used_inodes", "Inodes of a user, group or project");
static USED_SPACE: Family = Family::gauge("lustre_quota_used_kbytes", "KiB of a user, group or project");
static HARD: Family = Family::gauge("lustre_quota_hard", "Hard limit: KiB (manager dt) or inodes (md)");
static SOFT: Family = Family::gauge("lustre_quota_soft", "Soft limit: KiB (manager dt) or inodes (md)");
static GRANTED: Family =
    Family::gauge("lustre_quota_granted", "What targets may use of a limit without asking");

/// Whose quota: in the name of a limit's file, and as a label.
const KINDS: [(&str, &str); 3] = [("usr", "user"), ("grp", "group"), ("prj", "project")];

/// Reads them.
pub fn read(parameters: &Parameters, metrics: &mut Metrics) -> Value {
    for directory in parameters.names("") {
        if !directory.starts_with("osd-") {
            continue;
        }
        for target in parameters.names(&directory) {
            let Some(component) = component(&target) else { continue };
            for (_, kind) in KINDS {
                let path = format!("{directory}/{target}/quota_slave/acct_{kind}");
                let text = parameters.text(&path).unwrap_or_default();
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
            limits(parameters, &master, &pool, metrics);
        }
    }
    json!({})
}

/// The limits of a pool: `dt-0x0` for space on all OSTs, `md-0x0` for inodes, `dt-flash` for an OST pool.
fn limits(parameters: &Parameters, master: &str, directory: &str, metrics: &mut Metrics) {
    let Some((manager, pool)) =
        directory.split_once('-').filter(|(manager, _)| ["dt", "md"].contains(manager))
    else {
        return;
    };
    let pool = if pool == "0x0" { "" } else { pool };
    for (file, kind) in KINDS {
        let text = parameters.text(&format!("qmt/{master}/{directory}/glb-{file}")).unwrap_or_default();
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
