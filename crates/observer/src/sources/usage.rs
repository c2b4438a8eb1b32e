//! The `usage` source: quota usage and limits of users, groups and projects.

use serde_json::Value;

use super::quotas::{PROJECT, Quotas};
use super::{component, host};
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
const KINDS: [(&str, &str); 3] = [("usr", "user"), ("grp", "group"), ("prj", PROJECT)];

/// Adds the quota metrics and returns the JSON of this source.
pub(crate) fn read(parameters: &Parameters, metrics: &mut Metrics) -> Value {
    let mut quotas = Quotas::default();

    // Each target accounts for the usage on its own backing device.
    for backend in parameters.names("").iter().filter(|directory| directory.starts_with("osd-")) {
        for target in parameters.names(backend) {
            read_usage(parameters, backend, &target, &mut quotas, metrics);
        }
    }

    // Only the quota master has the limits.
    for master in parameters.names("qmt") {
        for pool in parameters.names(&format!("qmt/{master}")) {
            read_limits(parameters, &master, &pool, &mut quotas, metrics);
        }
    }
    quotas.into_json()
}

/// Adds the usage on one target. `backend` is the directory of its backing device, such as `osd-zfs`.
fn read_usage(
    parameters: &Parameters,
    backend: &str,
    target: &str,
    quotas: &mut Quotas,
    metrics: &mut Metrics,
) {
    let Some(component) = component(target) else { return };
    let info = parameters.text(&format!("{backend}/{target}/quota_slave/info")).unwrap_or_default();
    for (_, kind) in KINDS {
        quotas.add_enforcement(target, kind, &info);
        if kind == PROJECT && backend == "osd-zfs" && !reports_projects_on_zfs(parameters) {
            quotas.note_unavailable_usage(target, kind);
            continue;
        }

        let text =
            parameters.text(&format!("{backend}/{target}/quota_slave/acct_{kind}")).unwrap_or_default();
        quotas.add_usage(target, kind, &text);

        for (id, [inodes, kilobytes]) in records(&text, ["inodes", "kbytes"]) {
            let id = id.to_string();
            let labels = [("accounting", kind), ("component", component), ("id", &*id), ("target", target)];
            metrics.add(&USED_INODES, &labels, inodes);
            metrics.add(&USED_SPACE, &labels, kilobytes);
        }
    }
}

/// Before Lustre 2.17, `acct_project` on ZFS has the space of the *user* with the project's number, and
/// reading it fails if there is no such user (`osd_zap_cursor_retrieve_value`, lustre/osd-zfs/osd_quota.c).
fn reports_projects_on_zfs(parameters: &Parameters) -> bool {
    let text = parameters.text("version").unwrap_or_default();
    let mut numbers = host::version(&text).split('.').map_while(|number| number.parse::<u32>().ok());
    numbers.next().zip(numbers.next()).is_some_and(|version| version >= (2, 17))
}

/// Adds the quota limits of one pool to `quotas` and to `metrics`. `master` is the name of the quota master.
/// `directory` is `dt-0x0` for space on all OSTs, `md-0x0` for inodes, or for example `dt-flash` for an OST
/// pool. Any other directory is ignored.
fn read_limits(
    parameters: &Parameters,
    master: &str,
    directory: &str,
    quotas: &mut Quotas,
    metrics: &mut Metrics,
) {
    let Some((manager @ ("dt" | "md"), pool)) = directory.split_once('-') else { return };
    // The labels follow lustrefs-exporter: `manager` is the resource, and the global pool has no name.
    let pool = if pool == "0x0" { "" } else { pool };

    for (file, kind) in KINDS {
        let text = parameters.text(&format!("qmt/{master}/{directory}/glb-{file}")).unwrap_or_default();
        quotas.add_limits(master, directory, kind, &text);

        for (id, [hard, soft, granted]) in records(&text, ["hard", "soft", "granted"]) {
            let id = id.to_string();
            let labels = [
                ("accounting", kind),
                ("id", &*id),
                ("manager", manager),
                ("pool", pool),
                ("target", master),
            ];
            metrics.add(&HARD, &labels, hard);
            metrics.add(&SOFT, &labels, soft);
            metrics.add(&GRANTED, &labels, granted);
        }
    }
}
