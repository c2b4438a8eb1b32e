//! The busiest jobs of each target.

use std::io::BufReader;

use serde_json::{Value, json};

use super::operations::Transfers;
use super::{Activity, BUSIEST};
use crate::formats::job_stats::{self, Job};
use crate::metrics::{Family, Metrics};
use crate::parameters::Parameters;

static READS: Transfers = Transfers {
    samples: Family::counter("lustre_job_read_samples_total", "Reads of a job"),
    min: Family::gauge("lustre_job_read_minimum_size_bytes", "Smallest read of a job in bytes"),
    max: Family::counter("lustre_job_read_maximum_size_bytes", "Largest read of a job in bytes"),
    bytes: Family::counter("lustre_job_read_bytes_total", "Bytes that a job has read"),
};
static WRITES: Transfers = Transfers {
    samples: Family::counter("lustre_job_write_samples_total", "Writes of a job"),
    min: Family::gauge("lustre_job_write_minimum_size_bytes", "Smallest write of a job in bytes"),
    max: Family::counter("lustre_job_write_maximum_size_bytes", "Largest write of a job in bytes"),
    bytes: Family::counter("lustre_job_write_bytes_total", "Bytes that a job has written"),
};
static OPERATIONS: Family = Family::counter("lustre_job_stats_total", "Operations of a job");

/// How much is read of a file at once, in bytes.
const BUFFER: usize = 256 << 10;

/// Reads them.
pub fn read(parameters: &Parameters, metrics: &mut Metrics) -> Value {
    let mut targets = Vec::new();
    for (component, kind) in [("ost", "obdfilter"), ("mdt", "mdt")] {
        for target in parameters.names(kind) {
            let Some(file) = parameters.open(&format!("{kind}/{target}/job_stats")) else { continue };
            match job_stats::busiest(BufReader::with_capacity(BUFFER, file), BUSIEST) {
                Ok((jobs, all)) => {
                    for job in &jobs {
                        add(job, component, &target, metrics);
                    }
                    let busiest: Vec<_> = jobs.iter().map(activity).collect();
                    targets.push(json!({ "target": target, "jobs": all, "busiest": busiest }));
                }
                Err(error) => parameters.note_problem(format!("jobs of {target}: {error}")),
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
            // The same again, by time.
            ("ost", "read" | "write") => {}
            _ => metrics.add(&OPERATIONS, &labels, operation.samples),
        }
    }
}
