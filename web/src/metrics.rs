//! Metrics as observers write them (Prometheus' text format).

use std::borrow::Cow;

/// One series with its value.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Sample<'a> {
    /// The metric's name.
    pub name: &'a str,
    /// What stands between the braces.
    labels: &'a str,
    /// Its value.
    pub value: f64,
}

/// All series of a text. What is no series is left out.
pub fn samples(text: &str) -> impl Iterator<Item = Sample<'_>> {
    text.lines().filter(|line| !line.starts_with('#')).filter_map(sample)
}

fn sample(line: &str) -> Option<Sample<'_>> {
    let (series, value) = line.rsplit_once(' ')?;
    let (name, labels) = match series.split_once('{') {
        Some((name, labels)) => (name, labels.strip_suffix('}')?),
        None => (series, ""),
    };
    Some(Sample { name, labels, value: value.parse().ok()? })
}

impl<'a> Sample<'a> {
    /// A label's text.
    pub fn label(&self, wanted: &str) -> Option<Cow<'a, str>> {
        let mut rest = self.labels;
        while let Some((name, behind)) = rest.split_once("=\"") {
            let end = end_of_text(behind)?;
            if name == wanted {
                return Some(plain(&behind[..end]));
            }
            rest = behind[end + 1..].trim_start_matches(',');
        }
        None
    }
}

/// Where the quote is that is not escaped.
fn end_of_text(text: &str) -> Option<usize> {
    let mut escaped = false;
    text.bytes().position(|byte| {
        let ends = byte == b'"' && !escaped;
        escaped = byte == b'\\' && !escaped;
        ends
    })
}

fn plain(text: &str) -> Cow<'_, str> {
    if !text.contains('\\') {
        return Cow::Borrowed(text);
    }
    let mut plain = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (c, chars.clone().next()) {
            ('\\', Some('n')) => {
                plain.push('\n');
                chars.next();
            }
            ('\\', Some(next)) => {
                plain.push(next);
                chars.next();
            }
            _ => plain.push(c),
        }
    }
    Cow::Owned(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series() {
        let text = "# HELP a b\na 1\na{job=\"x, y=\\\"z\\\"\\\\\",nid=\"0@lo\"} 2.5\nnonsense\na{b=\"c\" 3\n";
        let found: Vec<_> = samples(text).collect();
        assert_eq!(
            found.iter().map(|sample| (sample.name, sample.value)).collect::<Vec<_>>(),
            [("a", 1.0), ("a", 2.5)]
        );
        assert_eq!(found[1].label("job").as_deref(), Some("x, y=\"z\"\\"));
        assert_eq!(found[1].label("nid").as_deref(), Some("0@lo"));
        assert_eq!((found[1].label("id"), found[0].label("job")), (None, None));
    }
}
