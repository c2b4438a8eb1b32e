//! Parses `job_stats`, the per-job operation counters of a target. The file can reach 100 MB, so it is
//! streamed.
//!
//! ```text
//! job_stats:
//! - job_id:          dd.0
//!   write_bytes:     { samples: 82, unit: bytes, min: 524288, max: 524288, sum: 42991616, sumsq: 22539988369408 }
//! ```

use std::io::{self, BufRead};

use super::stats::{self, Values};

/// The counters of one operation type for one job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    pub name: String,
    /// Number of calls; at least 1.
    pub samples: u64,
    /// Minimum, maximum and sum of the samples.
    pub values: Values,
}

/// The counters of one job on one target. A client's counters have the same form.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Entry {
    /// The job id without quotes, or the NID.
    pub id: String,
    /// When Lustre started the counters, in seconds. Lustre 2.12 reports neither this nor `elapsed_seconds`.
    pub start_time: Option<u64>,
    /// The time that the counters cover.
    pub elapsed_seconds: Option<u64>,
    /// The operations that were performed at least once.
    pub operations: Vec<Operation>,
}

impl Entry {
    /// Parses the `stats` file of a client's export.
    pub fn of_client(nid: &str, text: &str) -> Self {
        let operations = stats::operations(text).map(|line| Operation {
            name: line.name.to_owned(),
            samples: line.samples,
            values: line.values.unwrap_or(Values { min: 0, max: 0, sum: 0 }),
        });
        let mut entry = Self { id: nid.to_owned(), operations: operations.collect(), ..Self::default() };
        text.lines().for_each(|line| entry.parse_time(line));
        entry
    }

    /// Adds the counters of another entry that has the same id.
    pub fn merge(&mut self, other: Self) {
        for operation in other.operations {
            let Some(known) = self.operations.iter_mut().find(|known| known.name == operation.name) else {
                self.operations.push(operation);
                continue;
            };
            known.samples = known.samples.saturating_add(operation.samples);
            known.values = Values {
                min: known.values.min.min(operation.values.min),
                max: known.values.max.max(operation.values.max),
                sum: known.values.sum.saturating_add(operation.values.sum),
            };
        }
    }

    fn parse_time(&mut self, line: &str) {
        let Some((name, value)) = line.trim_start().split_once([':', ' ']) else { return };
        let seconds = || value.trim_start().split('.').next()?.parse().ok();
        match name {
            "start_time" => self.start_time = seconds(),
            "elapsed_time" => self.elapsed_seconds = seconds(),
            _ => {}
        }
    }
}

/// Returns the entries in the order of the file. An id can occur more than once: Lustre 2.12 prints every
/// unprintable character as `?` (`lprocfs_jobstats_seq_show`, lustre/obdclass/lprocfs_jobstats.c).
pub fn entries(file: impl BufRead) -> impl Iterator<Item = io::Result<Entry>> {
    let mut reader = EntryReader { file, line: Vec::new(), current: None };
    std::iter::from_fn(move || reader.next_entry().transpose())
}

struct EntryReader<R> {
    file: R,
    /// The buffer for one line, which is reused.
    line: Vec<u8>,
    /// The entry whose lines are being read.
    current: Option<Entry>,
}

impl<R: BufRead> EntryReader<R> {
    /// An entry is complete when the next one begins, or when the file ends.
    fn next_entry(&mut self) -> io::Result<Option<Entry>> {
        loop {
            self.line.clear();
            if self.file.read_until(b'\n', &mut self.line)? == 0 {
                return Ok(self.current.take());
            }
            if has_no_samples(&self.line) {
                continue;
            }

            let text = String::from_utf8_lossy(&self.line);
            if let Some(id) = text.strip_prefix("- job_id:") {
                let next = Entry { id: job_id(id), ..Entry::default() };
                if let Some(complete) = self.current.replace(next) {
                    return Ok(Some(complete));
                }
            } else if let Some(entry) = &mut self.current {
                match operation(&text) {
                    Some(operation) => entry.operations.push(operation),
                    None => entry.parse_time(&text),
                }
            }
        }
    }
}

/// Most lines describe an operation that the job never performed, so that the first field, `samples`, is 0.
/// This recognizes them without decoding the line.
fn has_no_samples(line: &[u8]) -> bool {
    memchr::memchr(b',', line).is_some_and(|comma| line[0] == b' ' && line[..comma].ends_with(b" 0"))
}

/// Returns a job id as Lustre 2.16 prints it, without quotes.
///
/// Lustre 2.15.2 and later 2.15 releases also escape `:` and `/`, which sites use to separate the fields of
/// an id.
fn job_id(printed: &str) -> String {
    let id = printed.trim().trim_matches('"');
    if id.contains('\\') { id.replace(r"\x3A", ":").replace(r"\x2F", "/") } else { id.to_owned() }
}

/// Parses an operation line. Returns `None` if it has no samples.
fn operation(line: &str) -> Option<Operation> {
    let (name, fields) = line.split_once('{')?;
    let mut samples = 0;
    let mut values = Values { min: 0, max: 0, sum: 0 };
    for (key, number) in fields.split(',').filter_map(|field| field.split_once(':')) {
        let value = match key.trim_ascii() {
            "samples" => &mut samples,
            "min" => &mut values.min,
            "max" => &mut values.max,
            "sum" => &mut values.sum,
            _ => continue,
        };
        *value = number.trim_ascii_end().trim_end_matches('}').trim_ascii().parse().ok()?;
    }

    if samples == 0 {
        return None;
    }
    Some(Operation { name: name.trim().trim_end_matches(':').to_owned(), samples, values })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(jobs: &[(&str, u64)]) -> String {
        let mut text = String::from("job_stats:\n");
        for (id, bytes) in jobs {
            text += &format!(
                "- job_id:          {id}\n  snapshot_time:   1797637664.407097293 secs.nsecs\n\
                 \x20 read_bytes:      {{ samples:           0, unit: bytes, min:        0, max:        0, \
                 sum:                0 }}\n\
                 \x20 write_bytes:     {{ samples:           2, unit: bytes, min:        1, max:        7, \
                 sum:  {bytes}, sumsq:  1, hist: {{ 512K: 82 }} }}\n\
                 \x20 sync:            {{ samples:           1, unit: usecs, min:        5, max:        5, \
                 sum:  5, sumsq:  25 }}\n"
            );
        }
        text
    }

    #[test]
    fn parses_ids_and_operations() {
        let text = file(&[("\"SLURM:1\"", 9), ("", 1), ("c", 7)]);
        let jobs: Vec<_> = entries(text.as_bytes()).map(Result::unwrap).collect();
        assert_eq!(jobs.iter().map(|job| &*job.id).collect::<Vec<_>>(), ["SLURM:1", "", "c"]);
        let written = &jobs[0].operations[0];
        assert_eq!(
            (&*written.name, written.samples, written.values),
            ("write_bytes", 2, Values { min: 1, max: 7, sum: 9 })
        );
        assert_eq!(jobs[0].operations.len(), 2, "operations without samples must be omitted");
    }

    #[test]
    fn separators_that_lustre_2_15_escapes_are_decoded() {
        let text = file(&[(r#""4711\x3A1041\x3Aa\x2Fb\x20c""#, 9)]);
        assert_eq!(entries(text.as_bytes()).next().unwrap().unwrap().id, r"4711:1041:a/b\x20c");
    }

    #[test]
    fn parses_a_file_without_jobs() {
        assert_eq!(entries("job_stats:\n".as_bytes()).count(), 0);
        assert_eq!(entries("".as_bytes()).count(), 0);
    }
}
