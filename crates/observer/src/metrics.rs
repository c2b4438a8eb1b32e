//! Collects metrics in any order, and groups them by family as Prometheus' text format requires.

use std::collections::BTreeMap;
use std::fmt::Display;

use coordinatool_base::prometheus::{Kind, Page};

/// A metric family: the name, type and help text that all series of one metric share.
#[derive(Debug, PartialEq, Eq)]
pub struct Family {
    pub name: &'static str,
    /// Counter or gauge.
    pub kind: Kind,
    /// Text of the `# HELP` line.
    pub help: &'static str,
}

impl Family {
    /// Defines a metric whose value only increases.
    pub const fn counter(name: &'static str, help: &'static str) -> Self {
        Self { name, kind: Kind::Counter, help }
    }

    /// Defines a metric whose value can increase and decrease.
    pub const fn gauge(name: &'static str, help: &'static str) -> Self {
        Self { name, kind: Kind::Gauge, help }
    }
}

/// Accumulates the series of one reading.
#[derive(Debug, Default)]
pub struct Metrics {
    /// The text of each family, by metric name. Prometheus requires the series of a metric to be contiguous.
    families: BTreeMap<&'static str, Page>,
}

impl Metrics {
    /// Adds a series. Labels are written in the order given.
    pub fn add(&mut self, family: &'static Family, labels: &[(&str, &str)], value: u64) {
        self.add_number(family, labels, value);
    }

    /// Like [`Self::add`], but accepts any numeric type.
    pub fn add_number(&mut self, family: &'static Family, labels: &[(&str, &str)], value: impl Display) {
        let page = self.families.entry(family.name).or_insert_with(|| {
            let mut page = Page::default();
            page.family(family.name, family.kind, family.help);
            page
        });
        page.value(labels, value);
    }

    /// Returns all metrics in Prometheus text format, sorted by name.
    pub fn text(self) -> String {
        self.families.into_values().map(Page::finish).collect()
    }
}

/// Merges several results of [`Metrics::text`]. A metric that occurs in more than one of them gets a single
/// header, followed by all its series.
pub fn merge<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    // Maps a family's two header lines (HELP and TYPE) to the header followed by its series.
    let mut families: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for mut rest in texts {
        while !rest.is_empty() {
            let end = memchr::memmem::find(rest.as_bytes(), b"\n# HELP ").map_or(rest.len(), |end| end + 1);
            let (family, after) = rest.split_at(end);
            let (head, series) = family.split_at(family.split_inclusive('\n').take(2).map(str::len).sum());
            families.entry(head).or_insert_with(|| vec![head]).push(series);
            rest = after;
        }
    }
    families.into_values().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    static JOBS: Family = Family::counter("jobs_total", "Jobs");
    static ALIVE: Family = Family::gauge("alive", "Whether the process is alive");

    #[test]
    fn series_of_one_metric_are_contiguous() {
        let mut metrics = Metrics::default();
        metrics.add(&JOBS, &[("job", "a\"b\\c\nd"), ("host", "é")], 1);
        metrics.add(&ALIVE, &[], 0);
        metrics.add(&JOBS, &[("job", "")], u64::MAX);
        let expected = "# HELP alive Whether the process is alive\n# TYPE alive gauge\nalive 0\n\
            # HELP jobs_total Jobs\n# TYPE jobs_total counter\n\
            jobs_total{job=\"a\\\"b\\\\c\\nd\",host=\"é\"} 1\njobs_total{job=\"\"} 18446744073709551615\n";
        assert_eq!(metrics.text(), expected);

        let mut more = Metrics::default();
        more.add_number(&ALIVE, &[("who", "\n# HELP ")], 0.5);
        let merged = expected.replace("alive 0\n", "alive 0\nalive{who=\"\\n# HELP \"} 0.5\n");
        assert_eq!(merge([expected, "", &more.text()]), merged);
    }
}
