//! The `jobs` source: the busiest jobs on each target.

use std::io::BufReader;

use serde_json::{Value, json};

use super::operations::Transfers;
use super::{Activity, MAX_BUSIEST_PER_TARGET};
use crate::formats::job_stats::{self, Job};
use crate::metrics::{Family, Metrics};
use crate::parameters::Parameters;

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
pub fn read(parameters: &Parameters, metrics: &mut Metrics) -> Value {
    let mut targets = Vec::new();
    for (component, kind) in [("ost", "obdfilter"), ("mdt", "mdt")] {
        for target in parameters.names(kind) {
            let Some(file) = parameters.open(&format!("{kind}/{target}/job_stats")) else { continue };
            match job_stats::busiest(
                BufReader::with_capacity(READ_BUFFER_BYTES, file),
                MAX_BUSIEST_PER_TARGET,
            ) {
                Ok((jobs, all)) => {
                    for job in &jobs {
                        add(job, component, &target, metrics);
                    }
                    let busiest: Vec<_> = jobs.iter().map(activity).collect();
                    targets.push(json!({ "target": target, "jobs": all, "busiest": busiest }));
                }
                Err(error) => parameters.note_problem(format!("cannot read job_stats of {target}: {error}")),
            }
        }
    }
    json!({ "targets": targets })
}

fn activity(job: &Job) -> Activity<'_> {
    Activity::of(&job.id, job.operations.iter().map(|line| (&*line.name, line.samples, line.values.sum)))
}

fn add(job: &Job, component: &str, target: &str, metrics: &mut Metrics) {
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
