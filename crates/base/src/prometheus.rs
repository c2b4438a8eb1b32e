//! Writes metrics in Prometheus' text format.
//!
//! <https://prometheus.io/docs/instrumenting/exposition_formats/#text-based-format>

use std::fmt::{Display, Write};

/// The `Content-Type` of the text format.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The type of a metric family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Only increases, until its source restarts.
    Counter,
    /// Increases and decreases.
    Gauge,
    /// Counts observations in buckets.
    Histogram,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

/// Label names with their values. Values are escaped, so they may be untrusted.
pub type Labels<'a> = &'a [(&'a str, &'a str)];

/// The text being written. Write all samples of a family before starting the next family.
#[derive(Debug, Default)]
pub struct Page {
    text: String,
    family: &'static str,
}

impl Page {
    /// Starts a metric family.
    pub fn family(&mut self, name: &'static str, kind: Kind, help: &str) {
        self.family = name;
        // Writing to a String does not fail.
        let _ = write!(self.text, "# HELP {name} {help}\n# TYPE {name} {}\n", kind.name());
    }

    /// Adds a sample to the current family. `value` must display as a number.
    pub fn value(&mut self, labels: Labels<'_>, value: impl Display) {
        self.line("", labels, &value);
    }

    /// Adds a family that has one sample and no labels.
    pub fn single(&mut self, name: &'static str, kind: Kind, help: &str, value: f64) {
        self.family(name, kind, help);
        self.value(&[], value);
    }

    /// Adds a histogram to the current family. `counts` is not cumulative: it has one entry for each of the
    /// upper `bounds`, and a last one for larger observations.
    pub fn histogram(&mut self, labels: Labels<'_>, bounds: &[f64], counts: &[u64], sum: f64) {
        let mut total = 0;
        for (index, count) in counts.iter().enumerate() {
            total += count;
            let bound = bounds.get(index).map_or_else(|| "+Inf".to_owned(), f64::to_string);
            let mut with_bound = labels.to_vec();
            with_bound.push(("le", &bound));
            self.line("_bucket", &with_bound, &total);
        }
        self.line("_sum", labels, &sum);
        self.line("_count", labels, &total);
    }

    fn line(&mut self, suffix: &str, labels: Labels<'_>, value: &dyn Display) {
        self.text.push_str(self.family);
        self.text.push_str(suffix);
        for (index, (label, text)) in labels.iter().enumerate() {
            self.text.push(if index == 0 { '{' } else { ',' });
            self.text.push_str(label);
            self.text.push_str("=\"");
            for character in text.chars() {
                match character {
                    '\\' => self.text.push_str("\\\\"),
                    '"' => self.text.push_str("\\\""),
                    '\n' => self.text.push_str("\\n"),
                    other => self.text.push(other),
                }
            }
            self.text.push('"');
        }
        if !labels.is_empty() {
            self.text.push('}');
        }
        let _ = writeln!(self.text, " {value}");
    }

    pub fn finish(self) -> String {
        self.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped() {
        let mut page = Page::default();
        page.family("a", Kind::Gauge, "Help.");
        page.value(&[("mover", "x\"y\\z\n"), ("b", "é")], 1.5);
        page.value(&[], 3.0);
        let want = "# HELP a Help.\n# TYPE a gauge\na{mover=\"x\\\"y\\\\z\\n\",b=\"é\"} 1.5\na 3\n";
        assert_eq!(page.finish(), want);
    }

    #[test]
    fn buckets_add_up() {
        let mut page = Page::default();
        page.family("s", Kind::Histogram, "Times.");
        page.histogram(&[("action", "archive")], &[0.1, 5.0], &[2, 0, 1], 61.5);
        let want = "# HELP s Times.\n# TYPE s histogram\n\
            s_bucket{action=\"archive\",le=\"0.1\"} 2\ns_bucket{action=\"archive\",le=\"5\"} 2\n\
            s_bucket{action=\"archive\",le=\"+Inf\"} 3\ns_sum{action=\"archive\"} 61.5\n\
            s_count{action=\"archive\"} 3\n";
        assert_eq!(page.finish(), want);
    }
}
