//! Parses `brw_stats`, the histograms of bulk I/O (`display_brw_stats` in Lustre).
//!
//! ```text
//!                            read      |     write
//! disk I/O size          ios   % cum % |  ios         % cum %
//! 1K:                      0   0   0   | 25000  99 100
//! ```

/// One bucket of a histogram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bucket<'a> {
    /// Title of the histogram, such as `disk I/O size`.
    pub title: &'a str,
    /// The bucket's label as a number: `1K` is 1024.
    pub size: u64,
    /// Number of reads in this bucket.
    pub reads: u64,
    /// Number of writes in this bucket.
    pub writes: u64,
}

/// Returns the buckets of all histograms in a file.
pub fn buckets(text: &str) -> impl Iterator<Item = Bucket<'_>> {
    let mut title = "";
    text.lines().filter_map(move |line| {
        if let Some((size, counts)) = line.split_once(':') {
            let (reads, writes) = counts.split_once('|')?;
            let first = |columns: &str| columns.split_ascii_whitespace().next()?.parse().ok();
            return Some(Bucket {
                title,
                size: scaled(size.trim())?,
                reads: first(reads)?,
                writes: first(writes)?,
            });
        }
        // A header line has the title, followed by the column names.
        if line.contains('%') {
            title = line.split("  ").next().unwrap_or_default();
        }
        None
    })
}

/// Parses a number with an optional binary suffix: `4K` is 4096.
fn scaled(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let shift = match &text[digits.len()..] {
        "" => 0,
        "K" | "k" => 10,
        "M" | "m" => 20,
        "G" | "g" => 30,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(1 << shift)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_all_histograms() {
        let text = "snapshot_time:            1797637636.559121245 secs.nsecs\n\n\
            \x20                          read      |     write\n\
            pages per bulk r/w     rpcs  % cum % |  rpcs        % cum %\n\
            1:\t\t         3  60  60   | 4  99 100\n\
            2:\t\t         2  40 100   | 0   0 100\n\n\
            \x20                          read      |     write\n\
            disk I/O size          ios   % cum % |  ios         % cum %\n\
            4K:\t\t         0   0   0   | 25000  99 100\n\
            1M:\t\t         7   0   0   | 1  99 100\n";
        let found: Vec<_> =
            buckets(text).map(|bucket| (bucket.title, bucket.size, bucket.reads, bucket.writes)).collect();
        let pages = "pages per bulk r/w";
        let size = "disk I/O size";
        assert_eq!(
            found,
            [(pages, 1, 3, 4), (pages, 2, 2, 0), (size, 4096, 0, 25000), (size, 1 << 20, 7, 1)]
        );
    }
}
