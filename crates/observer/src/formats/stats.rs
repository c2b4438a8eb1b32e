//! Parses `stats` and `md_stats`, which have the count and the duration or size of each operation
//! (`lprocfs_stats_seq_show`, lustre/obdclass/lprocfs_status.c).
//!
//! ```text
//! snapshot_time   1797637668.474490425 secs.nsecs
//! start_time      1797637605.604451355 secs.nsecs
//! elapsed_time    62.870039070 secs.nsecs
//! open            219 samples [usecs] 225 46280 685260 7715629950
//! ioctl           4 samples [reqs]
//! ```

/// The counters of one operation type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Operation<'a> {
    pub name: &'a str,
    /// Number of calls.
    pub samples: u64,
    /// Unit of `values`: `usecs`, `bytes` or `reqs`.
    pub unit: &'a str,
    /// `None` if Lustre only counts the calls of this operation, or if one of the values is unreadable.
    pub values: Option<Values>,
    /// The sum of the sizes or durations, even if the minimum is unreadable. `None` for the unit `reqs`,
    /// whose sum in Lustre 2.12 only repeats the number of calls.
    pub sum: Option<u64>,
}

/// Minimum, maximum and sum of an operation's samples, in the operation's unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Values {
    pub min: u64,
    pub max: u64,
    pub sum: u64,
}

/// Returns the operations in a statistics file.
pub fn operations(text: &str) -> impl Iterator<Item = Operation<'_>> {
    text.lines().filter_map(operation)
}

fn operation(line: &str) -> Option<Operation<'_>> {
    let mut words = line.split_ascii_whitespace();
    let name = words.next()?;
    let samples = words.next()?.parse().ok()?;
    if words.next()? != "samples" {
        return None;
    }
    let unit = words.next()?.strip_prefix('[')?.strip_suffix(']')?;

    let [min, max, sum] = std::array::from_fn(|_| words.next()?.parse::<u64>().ok());
    let values = match (min, max, sum) {
        (Some(min), Some(max), Some(sum)) => Some(Values { min, max, sum }),
        _ => None,
    };
    let sum = if unit.starts_with("req") { None } else { sum };
    Some(Operation { name, samples, unit, values, sum })
}

/// Returns the Unix time at which the counters were last reset. Older Lustre versions do not report it.
pub fn start_time(text: &str) -> Option<u64> {
    let line = text.lines().take(5).find_map(|line| line.trim_start().strip_prefix("start_time"))?;
    let time = line.trim_start_matches(':').split_ascii_whitespace().next()?;
    time.split('.').next()?.parse().ok()
}

/// Returns the name, the number of samples and the sum of the samples for each operation. The sum is 0 for
/// an operation that Lustre only counts.
pub fn totals(text: &str) -> impl Iterator<Item = (&str, u64, u64)> {
    operations(text).map(|line| (line.name, line.samples, line.sum.unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines() {
        let values = |min, max, sum| Some(Values { min, max, sum });
        for (line, expected) in [
            (
                "open                219 samples [usecs] 225 46280 685260 7715629950",
                Some(("open", 219, "usecs", values(225, 46280, 685260))),
            ),
            ("ioctl   4 samples [reqs]", Some(("ioctl", 4, "reqs", None))),
            ("old   4 samples [usec] 1 2 3", Some(("old", 4, "usec", values(1, 2, 3)))),
            ("snapshot_time    1797637668.474490425 secs.nsecs", None),
            ("open 219", None),
            ("", None),
        ] {
            let found = operation(line).map(|found| (found.name, found.samples, found.unit, found.values));
            assert_eq!(found, expected, "{line}");
        }
    }

    #[test]
    fn only_sizes_and_durations_have_a_sum() {
        for (line, sum) in [
            ("punch 7 samples [usecs] -3 80 210 9", Some(210)),
            ("punch 7 samples [usecs] 3 80 -210 9", None),
            ("mkdir 7 samples [reqs] 1 1 7", None),
        ] {
            assert_eq!(operation(line).unwrap().sum, sum, "{line}");
        }
    }

    #[test]
    fn times() {
        let new = "snapshot_time             1797637663.67 secs.nsecs\n\
            start_time                1797637612.2 secs.nsecs\n";
        assert_eq!(start_time(new), Some(1_797_637_612));
        assert_eq!(start_time("\nsnapshot_time:  1.5\nstart_time:  7.5 secs.nsecs\n"), Some(7));
        assert_eq!(
            start_time("snapshot_time             1701093031.365709921 secs.nsecs\nopen 1 samples [reqs]\n"),
            None
        );
    }
}
