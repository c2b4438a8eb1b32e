//! From YAML to texts, numbers and times, collecting what is wrong on the way.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

use coordinatool_base::config::suggest::nearest;
use coordinatool_base::duration;

use super::keys::Section;
use super::problem::{Problem, shown};
use super::yaml::{Fault, Node, Place};

/// Looking for what was meant takes time, so it is not done for ever.
const MAX_SUGGESTIONS: usize = 100;
/// A day may be needed, more than a month is a mistake.
pub(super) const LONGEST: Duration = Duration::from_secs(31 * 86_400);

/// Where something is written, as a problem tells it.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct At {
    pub place: Place,
    /// `hosts[1].fence_agent`.
    pub path: String,
}

impl At {
    pub fn new(place: Place, path: &str) -> Self {
        Self { place, path: path.to_owned() }
    }

    /// A key of the mapping that is here, told at the place of that mapping.
    pub fn key(&self, key: &str) -> Self {
        let path = if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) };
        Self { place: self.place, path }
    }

    /// The same for an element of a list.
    pub fn item(&self, number: usize) -> Self {
        Self { place: self.place, path: format!("{}[{number}]", self.path) }
    }

    /// The same path, told at another place.
    pub fn told_at(&self, place: Place) -> Self {
        Self::new(place, &self.path)
    }
}

/// A value with where it is. One that is missing has the place of its mapping, and is read as `None` without a complaint.
pub(super) struct Field<'a> {
    pub at: At,
    pub node: Option<&'a Node>,
}

impl<'a> Field<'a> {
    pub fn new(node: &'a Node, path: String) -> Self {
        Self { at: At { place: node.place, path }, node: Some(node) }
    }

    /// The value of a key of this mapping. Null counts as missing.
    pub fn get(&self, key: &str) -> Self {
        match self.node.and_then(|node| node.get(key)).filter(|node| !node.is_null()) {
            Some(node) => Self::new(node, self.at.key(key).path),
            None => Self { at: self.at.key(key), node: None },
        }
    }

    /// Whether this mapping has a value for a key.
    pub fn has(&self, key: &str) -> bool {
        self.node.and_then(|node| node.get(key)).is_some_and(|node| !node.is_null())
    }
}

/// Texts of a list, each with its own place and the path of the list.
pub(super) type Names = Vec<(At, String)>;

/// What is found wrong while a file is read.
#[derive(Default)]
pub(super) struct Reader {
    /// By [`Place::file`].
    files: Vec<String>,
    pub errors: Vec<Problem>,
    pub warnings: Vec<Problem>,
    /// Where secrets are written in the file itself.
    pub secrets: Vec<At>,
    suggestions: usize,
}

impl Reader {
    pub fn new(files: Vec<String>) -> Self {
        Self { files, ..Self::default() }
    }

    /// The file that something is written in.
    pub fn file(&self, at: &At) -> &str {
        self.files.get(at.place.file).map_or("", String::as_str)
    }

    /// `line 4`, or `ha.yaml:4` in a message that is told in another file.
    pub fn line(&self, of: &At, told: &At) -> String {
        let Place { file, line, .. } = of.place;
        if file == told.place.file { format!("line {line}") } else { format!("{}:{line}", self.file(of)) }
    }

    fn problem(&self, at: &At, message: String, hint: Option<String>) -> Problem {
        let column = Some(at.place.column).filter(|column| *column > 0);
        Problem {
            file: self.file(at).to_owned(),
            line: at.place.line,
            column,
            key: at.path.clone(),
            message,
            hint,
        }
    }

    pub fn error(&mut self, at: &At, message: impl Into<String>) {
        self.error_with_hint(at, message, None);
    }

    pub fn error_with_hint(&mut self, at: &At, message: impl Into<String>, hint: impl Into<Option<String>>) {
        self.errors.push(self.problem(at, message.into(), hint.into()));
    }

    /// An error that leaves nothing to go on with.
    pub fn refuse<T>(&mut self, at: &At, message: impl Into<String>, hint: Option<&str>) -> Option<T> {
        self.error_with_hint(at, message, hint.map(str::to_owned));
        None
    }

    /// An error about a word that is none of those that are known, with the one that may be meant.
    pub fn unknown<'a>(
        &mut self,
        at: &At,
        message: String,
        word: &str,
        known: impl Iterator<Item = &'a str>,
    ) {
        let hint = self.suggest(word, known);
        self.error_with_hint(at, message, hint);
    }

    pub fn warn(&mut self, at: &At, message: impl Into<String>, hint: impl Into<Option<String>>) {
        self.warnings.push(self.problem(at, message.into(), hint.into()));
    }

    pub fn fault(&mut self, Fault { place, path, message, hint }: Fault) {
        self.error_with_hint(&At { place, path }, message, hint.map(str::to_owned));
    }

    /// See [`nearest`]; nothing after it was asked often.
    pub fn nearest<'a>(
        &mut self,
        word: &str,
        candidates: impl IntoIterator<Item = &'a str>,
    ) -> Option<&'a str> {
        self.suggestions += 1;
        if self.suggestions > MAX_SUGGESTIONS { None } else { nearest(word, candidates) }
    }

    /// `did you mean ...?`
    pub fn suggest<'a>(
        &mut self,
        word: &str,
        candidates: impl IntoIterator<Item = &'a str>,
    ) -> Option<String> {
        self.nearest(word, candidates).map(|candidate| format!("did you mean {candidate}?"))
    }

    /// What `read` makes of a value. Where that is nothing, `what` was expected.
    pub fn value<'a, T>(
        &mut self,
        field: &Field<'a>,
        what: impl Display,
        read: impl FnOnce(&'a Node) -> Option<T>,
    ) -> Option<T> {
        let node = field.node?;
        read(node)
            .or_else(|| self.refuse(&field.at, format!("{what} is expected, not {}", node.describe()), None))
    }

    /// A mapping with these keys and no others.
    pub fn fields<'a>(&mut self, field: Field<'a>, section: &Section) -> Option<Field<'a>> {
        let names = || section.keys.iter().map(|(name, _)| *name);
        for (key, _) in self.value(&field, "a mapping", Node::entries)? {
            if names().all(|name| name != key.text) && !key.text.starts_with("x-") {
                let hint = self.suggest(&key.text, names());
                let hint =
                    hint.unwrap_or_else(|| format!("known here: {}", names().collect::<Vec<_>>().join(", ")));
                self.error_with_hint(
                    &field.at.key(&shown(&key.text)).told_at(key.place),
                    "unknown key",
                    hint,
                );
            }
        }
        Some(field)
    }

    /// The elements of a list.
    pub fn list<'a>(&mut self, field: &Field<'a>) -> Option<Vec<Field<'a>>> {
        let items = self.value(field, "a list", Node::items)?.iter().enumerate();
        Some(items.map(|(number, node)| Field::new(node, field.at.item(number).path)).collect())
    }

    /// A text; numbers and booleans are taken as they are written (HALO does).
    pub fn text<'a>(&mut self, field: &Field<'a>) -> Option<&'a str> {
        if field.node?.is_null() {
            return self.refuse(
                &field.at,
                "a text is expected, not nothing",
                Some("an empty text is written \"\""),
            );
        }
        self.value(field, "a text", Node::text)
    }

    /// A text that `fits`. Of another one `complaint` is said.
    pub fn text_that<'a>(
        &mut self,
        field: &Field<'a>,
        complaint: &str,
        fits: impl Fn(&str) -> bool,
    ) -> Option<&'a str> {
        match self.text(field)? {
            text if fits(text) => Some(text),
            _ => self.refuse(&field.at, format!("{} {complaint}", field.node?.describe()), None),
        }
    }

    /// A text that must be there and not be empty.
    pub fn name<'a>(&mut self, field: &Field<'a>) -> Option<&'a str> {
        if field.node.is_none() {
            self.error(&field.at, "this key is missing");
        }
        self.optional_name(field)
    }

    /// A text that must not be empty.
    pub fn optional_name<'a>(&mut self, field: &Field<'a>) -> Option<&'a str> {
        const LONGEST: usize = 255;
        self.text_that(field, "is not a name", |text| {
            (1..=LONGEST).contains(&text.len()) && text.trim() == text && !text.contains(char::is_control)
        })
    }

    /// A list of names, and where each of them is.
    pub fn names(&mut self, field: &Field<'_>) -> Names {
        let items = self.list(field).unwrap_or_default();
        let name = |item: &Field<'_>| Some((field.at.told_at(item.at.place), self.text(item)?.to_owned()));
        items.iter().filter_map(name).collect()
    }

    /// As [`Self::names`], where a single one need not be in a list.
    pub fn one_or_more(&mut self, field: &Field<'_>) -> Names {
        match field.node.and_then(Node::text) {
            Some(text) => vec![(field.at.clone(), text.to_owned())],
            None => self.names(field),
        }
    }

    pub fn boolean(&mut self, field: &Field<'_>) -> Option<bool> {
        self.value(field, "true or false", |node| match node.text()?.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" => Some(true),
            "false" | "no" | "off" => Some(false),
            _ => None,
        })
    }

    pub fn whole<T>(&mut self, field: &Field<'_>, range: RangeInclusive<T>) -> Option<T>
    where
        T: std::str::FromStr + PartialOrd + Display,
    {
        let read = |node: &Node| node.text()?.parse().ok().filter(|number| range.contains(number));
        self.value(field, format_args!("a number from {} to {}", range.start(), range.end()), read)
    }

    /// A time of at least `least` and at most a month.
    pub fn duration(&mut self, field: &Field<'_>, least: Duration) -> Option<Duration> {
        let node = field.node?;
        let (range, hint) = match node.text().and_then(duration::parse) {
            Some(time) if (least..=LONGEST).contains(&time) => return Some(time),
            Some(_) => (format!(" from {} to {}", show(least), show(LONGEST)), None),
            None => (String::new(), Some("write 500ms, 30s, 2m, 1h or a number of seconds")),
        };
        self.refuse(&field.at, format!("{} is not a time{range}", node.describe()), hint)
    }

    /// A mapping of texts, and where each of their keys is.
    pub fn texts(&mut self, field: &Field<'_>) -> BTreeMap<String, (At, String)> {
        let mut texts = BTreeMap::new();
        for (key, node) in self.value(field, "a mapping", Node::entries).unwrap_or_default() {
            let value = Field::new(node, field.at.key(&shown(&key.text)).path);
            if let Some(text) = self.text(&value) {
                texts.insert(key.text.clone(), (At { place: key.place, ..value.at }, text.to_owned()));
            }
        }
        texts
    }
}

/// A time as one would write it in the configuration.
pub(super) fn show(time: Duration) -> String {
    let millis = time.as_millis();
    match millis {
        0 => "0s".to_owned(),
        _ if millis.is_multiple_of(86_400_000) => format!("{}d", millis / 86_400_000),
        _ if millis.is_multiple_of(3_600_000) => format!("{}h", millis / 3_600_000),
        _ if millis.is_multiple_of(60_000) => format!("{}m", millis / 60_000),
        _ if millis.is_multiple_of(1000) => format!("{}s", millis / 1000),
        _ => format!("{millis}ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times() {
        let table = [
            ("30", Some(30_000)),
            ("30s", Some(30_000)),
            ("500ms", Some(500)),
            ("2m", Some(120_000)),
            (" 1 h ", Some(3_600_000)),
            ("1h30m", Some(5_400_000)),
            ("1.5", Some(1500)),
            ("0", Some(0)),
            ("31d", Some(31 * 86_400_000)),
            ("", None),
            ("s", None),
            (".5", None),
            ("5.", None),
            ("1.2.3", None),
            ("-1", None),
            ("5 weeks", None),
            ("99999999999999999999d", None),
            ("18446744073709551615d", None),
        ];
        for (text, millis) in table {
            let time = duration::parse(text);
            assert_eq!(time, millis.map(Duration::from_millis), "{text:?}");
            if let Some(time) = time {
                assert_eq!(duration::parse(&show(time)), Some(time), "{text:?}");
            }
        }
    }
}
