//! The `jobs` source: the busiest jobs on each target.

use std::io::BufReader;

use serde_json::Value;

use super::operations::Transfers;
use super::ranked;
use crate::formats::job_id::DEFAULT_FORMAT;
use crate::formats::job_stats::{self, Entry};
use crate::metrics::{Family, Metrics};
use crate::parameters::Parameters;
use crate::ranking::Baseline;

static READS: Transfers = Transfers {
    samples: Family::counter("lustre_job_read_samples_total", "Number of reads by a job"),
    min: Family::gauge("lustre_job_read_minimum_size_bytes", "Smallest read by a job, in bytes"),
    max: Family::counter("lustre_job_read_maximum_size_bytes", "Largest read by a job, in bytes"),
    bytes: Family::counter("lustre_job_read_bytes_total", "Bytes read by a job"),
};
static WRITES: Transfers = Transfers {
    samples: Family::counter("lustre_job_write_samples_total", "Number of writes by a job"),
    min: Family::gauge("lustre_job_write_minimum_size_bytes", "Smallest write by a job, in bytes"),
    max: Family::counter("lustre_job_write_maximum_size_bytes", "Largest write by a job, in bytes"),
    bytes: Family::counter("lustre_job_write_bytes_total", "Bytes written by a job"),
};
static OPERATIONS: Family = Family::counter("lustre_job_stats_total", "Number of operations by a job");

/// Buffer size for streaming `job_stats`.
const READ_BUFFER_BYTES: usize = 256 << 10;

/// Adds the job metrics and returns the JSON of this source.
pub(crate) fn read(parameters: &Parameters, baseline: &mut Baseline, metrics: &mut Metrics) -> Value {
    ranked::read(parameters, baseline, Some(&job_id_format(parameters)), |target, ranker, now| {
        let name = &target.name;
        let file = parameters.open(&format!("{}/job_stats", target.directory))?;
        let entries = job_stats::entries(BufReader::with_capacity(READ_BUFFER_BYTES, file));
        let mut ranked = ranker
            .rank_target(name, now, entries)
            .inspect_err(|error| parameters.note_problem(format!("cannot read job_stats of {name}: {error}")))
            .ok()?;
        if ranked.exceeds_limit {
            parameters.note_problem(format!(
                "too many job ids on {name} to rank all of them; lower job_cleanup_interval"
            ));
        }
        for job in &ranked.busiest {
            add(job, target.component, name, metrics);
        }
        ranked.facts.jobs = Some(ranked.entry_count as u64);
        Some(ranked.facts)
    })
}

/// The clients build the job ids, but `lctl set_param -P` sets their format on the servers too.
fn job_id_format(parameters: &Parameters) -> String {
    let is_fixed = parameters.text("jobid_var").is_some_and(|text| text.trim() == "procname_uid");
    let format = parameters.text("jobid_name").filter(|format| !is_fixed && format.contains('%'));
    format.as_deref().map_or(DEFAULT_FORMAT, str::trim).to_owned()
}

fn add(job: &Entry, component: &str, target: &str, metrics: &mut Metrics) {
    for operation in &job.operations {
        let name = &*operation.name;
        let labels = [("component", component), ("jobid", &*job.id), ("operation", name), ("target", target)];
        match (component, name) {
            ("ost", "read_bytes") => READS.add(&labels, operation.samples, operation.values, metrics),
            ("ost", "write_bytes") => WRITES.add(&labels, operation.samples, operation.values, metrics),
            // These lines count the same calls as `read_bytes` and `write_bytes`, with times instead of
            // sizes.
            ("ost", "read" | "write") => {}
            _ => metrics.add(&OPERATIONS, &labels, operation.samples),
        }
    }
}
