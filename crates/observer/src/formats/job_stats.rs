//! Parses `job_stats`, the per-job operation counters of a target. The file can reach 100 MB, so it is
//! streamed and only the busiest jobs are kept.
//!
//! ```text
//! job_stats:
//! - job_id:          dd.0
//!   write_bytes:     { samples: 82, unit: bytes, min: 524288, max: 524288, sum: 42991616, sumsq: 22539988369408 }
//! ```

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::{self, BufRead};

use super::quota::field;
use super::stats::Values;

/// The counters of one operation type for one job.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Operation {
    pub name: String,
    /// Number of calls; at least 1.
    pub samples: u64,
    /// Minimum, maximum and sum of the samples.
    pub values: Values,
}

/// The activity of one job on one target.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Job {
    /// Sort key for finding the busiest jobs: bytes read and written, then the number of other operations.
    pub weight: (u64, u64),
    /// The job id, without quotes.
    pub id: String,
    /// The operations that the job has performed at least once.
    pub operations: Vec<Operation>,
}

/// Returns up to `limit` jobs, busiest first, and the total number of jobs in the file.
///
/// # Errors
/// Fails if the file cannot be read.
pub fn busiest(mut file: impl BufRead, limit: usize) -> io::Result<(Vec<Job>, usize)> {
    let mut kept = BinaryHeap::new();
    let mut jobs = 0;
    let mut job: Option<Job> = None;
    let mut line = Vec::new();
    loop {
        line.clear();
        let ended = file.read_until(b'\n', &mut line)? == 0;
        // Fast path: most lines describe an operation that the job never performed, so the first field,
        // `samples`, is 0.
        if memchr::memchr(b',', &line).is_some_and(|comma| line[0] == b' ' && line[..comma].ends_with(b" 0"))
        {
            continue;
        }
        let text = String::from_utf8_lossy(&line);
        let next = text.strip_prefix("- job_id:");
        if ended || next.is_some() {
            if let Some(job) = job.take().filter(|job| job.weight > (0, 0)) {
                kept.push(Reverse(job));
                if kept.len() > limit {
                    kept.pop();
                }
            }
            if ended {
                break;
            }
        }
        if let Some(id) = next {
            jobs += 1;
            job = Some(Job { id: id.trim().trim_matches('"').to_owned(), ..Job::default() });
        } else if let Some(job) = &mut job
            && let Some(operation) = operation(&text)
        {
            match &*operation.name {
                "read_bytes" | "write_bytes" => {
                    job.weight.0 = job.weight.0.saturating_add(operation.values.sum)
                }
                _ => job.weight.1 = job.weight.1.saturating_add(operation.samples),
            }
            job.operations.push(operation);
        }
    }
    Ok((kept.into_sorted_vec().into_iter().map(|Reverse(job)| job).collect(), jobs))
}

/// Parses an operation line. Returns `None` if it has no samples.
fn operation(line: &str) -> Option<Operation> {
    let (name, fields) = line.split_once('{')?;
    let samples = field(fields, "samples").filter(|samples| *samples > 0)?;
    let value = |name| field(fields, name).unwrap_or(0);
    let name = name.trim().trim_end_matches(':').to_owned();
    Some(Operation {
        name,
        samples,
        values: Values { min: value("min"), max: value("max"), sum: value("sum") },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(jobs: &[(&str, u64)]) -> String {
        let mut text = String::from("job_stats:\n");
        for (id, bytes) in jobs {
            text += &format!(
                "- job_id:          {id}\n  snapshot_time:   1797637664.407097293 secs.nsecs\n\
                 \x20 read_bytes:      {{ samples:           0, unit: bytes, min:        0, max:        0, sum:                0 }}\n\
                 \x20 write_bytes:     {{ samples:           2, unit: bytes, min:        1, max:        7, sum:  {bytes}, sumsq:  1, hist: {{ 512K: 82 }} }}\n\
                 \x20 sync:            {{ samples:           1, unit: usecs, min:        5, max:        5, sum:  5, sumsq:  25 }}\n"
            );
        }
        text
    }

    #[test]
    fn only_the_busiest_jobs_are_kept() {
        let text = file(&[("a", 3), ("\"SLURM:1\"", 9), ("b", 1), ("c", 7)]);
        let (jobs, all) = busiest(text.as_bytes(), 2).unwrap();
        assert_eq!(all, 4);
        assert_eq!(
            jobs.iter().map(|job| (&*job.id, job.weight)).collect::<Vec<_>>(),
            [("SLURM:1", (9, 1)), ("c", (7, 1))]
        );
        let written = &jobs[0].operations[0];
        assert_eq!(
            (&*written.name, written.samples, written.values),
            ("write_bytes", 2, Values { min: 1, max: 7, sum: 9 })
        );
        assert_eq!(jobs[0].operations.len(), 2, "operations without samples must be omitted");
    }

    #[test]
    fn parses_a_file_without_jobs() {
        assert_eq!(busiest("job_stats:\n".as_bytes(), 2).unwrap(), (vec![], 0));
        assert_eq!(busiest("".as_bytes(), 2).unwrap(), (vec![], 0));
    }
}
