//! The loop over the targets that the `jobs` and `clients` sources share.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_observer_api::activity::{ActivityReading, TargetActivity};
use serde_json::{Value, json};

use crate::formats::job_id::{HostField, UserField};
use crate::parameters::Parameters;
use crate::ranking::{Baseline, Ranker};
use crate::reader::uptime;

pub(crate) struct Target {
    pub name: String,
    /// `mdt` or `ost`.
    pub component: &'static str,
    /// The directory of the target's parameters.
    pub directory: String,
}

/// Returns the JSON of a source and updates its baseline. `read_target` is called with the time on the
/// monotonic clock, and returns the facts of one target.
pub(crate) fn read(
    parameters: &Parameters,
    baseline: &mut Baseline,
    job_id_format: Option<&str>,
    mut read_target: impl FnMut(&Target, &mut Ranker, Duration) -> Option<TargetActivity>,
) -> Value {
    let mut by_file_system = BTreeMap::<String, Vec<Target>>::new();
    for (component, subsystem) in [("mdt", "mdt"), ("ost", "obdfilter")] {
        for name in parameters.names(subsystem) {
            let Some((file_system, _)) = name.rsplit_once('-') else { continue };
            let targets = by_file_system.entry(file_system.to_owned()).or_default();
            targets.push(Target { directory: format!("{subsystem}/{name}"), name, component });
        }
    }

    // The ranker keeps the sums of one file system at a time, so the targets of each are read together.
    let mut ranker = Ranker::new(std::mem::take(baseline), job_id_format.and_then(UserField::of))
        .with_host_field(job_id_format.and_then(HostField::of));
    let mut targets = Vec::new();
    let mut file_systems = BTreeMap::new();
    for (name, members) in by_file_system {
        targets.extend(members.iter().filter_map(|target| read_target(target, &mut ranker, uptime())));
        file_systems.extend(ranker.finish_file_system().map(|sums| (name, sums)));
    }
    *baseline = ranker.finish();
    json!(ActivityReading { targets, file_systems: Some(file_systems) })
}
