//! Converts YAML nodes to strings, numbers and durations, and collects the errors and warnings.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

use coordinatool_base::config::suggest::nearest;
use coordinatool_base::duration;
pub(super) use coordinatool_base::duration::exact_short as format_duration;

use super::keys::Section;
use super::problem::{Problem, sanitized};
use super::yaml::{self, Fault, Node, Place};

/// Limits the number of "did you mean" searches, because each is slow.
const MAX_SUGGESTIONS: usize = 100;
/// The longest accepted duration. An administrator may really want a day, but more than a month is taken to
/// be a mistake.
pub(super) const MAX_DURATION: Duration = Duration::from_secs(31 * 86_400);

/// The source position and key path at which a problem is reported.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Location {
    pub place: Place,
    /// The key path, such as `hosts[1].fence_agent`.
    pub path: String,
}

impl Location {
    pub(super) fn new(place: Place, path: &str) -> Self {
        Self { place, path: path.to_owned() }
    }

    /// Returns this location with `key` appended to the key path. The position in the file stays the same.
    pub(super) fn key(&self, key: &str) -> Self {
        let path = if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) };
        Self { place: self.place, path }
    }

    /// Returns this location with `[number]` appended to the key path. The position in the file stays the
    /// same.
    pub(super) fn item(&self, number: usize) -> Self {
        Self { place: self.place, path: format!("{}[{number}]", self.path) }
    }

    /// Returns the same key path at another position.
    pub(super) fn reported_at(&self, place: Place) -> Self {
        Self::new(place, &self.path)
    }
}

/// A value and its location. A missing value has the position of its mapping, and reads as `None` without an
/// error.
pub(super) struct Field<'a> {
    pub at: Location,
    pub node: Option<&'a Node>,
}

impl<'a> Field<'a> {
    pub(super) fn new(node: &'a Node, path: String) -> Self {
        Self { at: Location { place: node.place, path }, node: Some(node) }
    }

    /// Returns the value of a key in this mapping. Null counts as missing.
    pub(super) fn get(&self, key: &str) -> Self {
        match self.node.and_then(|node| node.get(key)).filter(|node| !node.is_null()) {
            Some(node) => Self::new(node, self.at.key(key).path),
            None => Self { at: self.at.key(key), node: None },
        }
    }

    /// Returns whether this mapping has a non-null value for `key`.
    pub(super) fn has(&self, key: &str) -> bool {
        self.node.and_then(|node| node.get(key)).is_some_and(|node| !node.is_null())
    }
}

/// The strings of a list, each with its own position and the list's key path.
pub(super) type Names = Vec<(Location, String)>;

/// Reads typed values and collects the problems found.
#[derive(Default)]
pub(super) struct Reader {
    /// File names, indexed by [`Place::file`].
    files: Vec<String>,
    pub errors: Vec<Problem>,
    pub warnings: Vec<Problem>,
    /// The locations of secrets that are written inline.
    pub inline_secrets: Vec<Location>,
    suggestions: usize,
}

impl Reader {
    pub(super) fn new(files: Vec<String>) -> Self {
        Self { files, ..Self::default() }
    }

    /// Returns the name of the file that contains `at`.
    pub(super) fn file(&self, at: &Location) -> &str {
        self.files.get(at.place.file).map_or("", String::as_str)
    }

    /// Formats the location `of` as `line 4`, for a message that is reported at `reported_at`. If the two
    /// locations are in different files, the result includes the file name: `ha.yaml:4`.
    pub(super) fn describe_line(&self, of: &Location, reported_at: &Location) -> String {
        let Place { file, line, .. } = of.place;
        if file == reported_at.place.file {
            format!("line {line}")
        } else {
            format!("{}:{line}", self.file(of))
        }
    }

    fn problem(&self, at: &Location, message: String, hint: Option<String>) -> Problem {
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

    pub(super) fn error(&mut self, at: &Location, message: impl Into<String>) {
        self.error_with_hint(at, message, None);
    }

    pub(super) fn error_with_hint(
        &mut self,
        at: &Location,
        message: impl Into<String>,
        hint: impl Into<Option<String>>,
    ) {
        self.errors.push(self.problem(at, message.into(), hint.into()));
    }

    /// Reports an error and returns `None`, for a value that cannot be used.
    pub(super) fn reject<T>(&mut self, at: &Location, message: impl Into<String>) -> Option<T> {
        self.reject_with_hint(at, message, None)
    }

    pub(super) fn reject_with_hint<T>(
        &mut self,
        at: &Location,
        message: impl Into<String>,
        hint: Option<&str>,
    ) -> Option<T> {
        self.error_with_hint(at, message, hint.map(str::to_owned));
        None
    }

    /// Reports an unknown word, and suggests the most similar of the `known` words.
    pub(super) fn error_with_suggestion<'a>(
        &mut self,
        at: &Location,
        message: String,
        word: &str,
        known: impl Iterator<Item = &'a str>,
    ) {
        let hint = self.suggest(word, known);
        self.error_with_hint(at, message, hint);
    }

    pub(super) fn warn(&mut self, at: &Location, message: impl Into<String>) {
        self.warn_with_hint(at, message, None);
    }

    pub(super) fn warn_with_hint(
        &mut self,
        at: &Location,
        message: impl Into<String>,
        hint: impl Into<Option<String>>,
    ) {
        self.warnings.push(self.problem(at, message.into(), hint.into()));
    }

    /// Parses the text of the file with this index, and reports its syntax errors.
    pub(super) fn parse(&mut self, text: &str, file: usize) -> Option<Node> {
        let faults = match yaml::parse(text, file) {
            Ok(root) => return Some(root),
            Err(faults) => faults,
        };
        for Fault { place, path, message, hint } in faults {
            self.error_with_hint(&Location { place, path }, message, hint.map(str::to_owned));
        }
        None
    }

    /// Calls [`nearest`], but returns `None` after [`MAX_SUGGESTIONS`] calls.
    pub(super) fn nearest<'a>(
        &mut self,
        word: &str,
        candidates: impl IntoIterator<Item = &'a str>,
    ) -> Option<&'a str> {
        self.suggestions += 1;
        if self.suggestions > MAX_SUGGESTIONS { None } else { nearest(word, candidates) }
    }

    /// Returns a "did you mean ...?" hint if a candidate is similar to `word`.
    pub(super) fn suggest<'a>(
        &mut self,
        word: &str,
        candidates: impl IntoIterator<Item = &'a str>,
    ) -> Option<String> {
        self.nearest(word, candidates).map(|candidate| format!("did you mean {candidate}?"))
    }

    /// Converts a value with `read`. If that fails, reports an error that names the `expected` type.
    pub(super) fn value<'a, T>(
        &mut self,
        field: &Field<'a>,
        expected: impl Display,
        read: impl FnOnce(&'a Node) -> Option<T>,
    ) -> Option<T> {
        let node = field.node?;
        read(node)
            .or_else(|| self.reject(&field.at, format!("expected {expected}, found {}", node.describe())))
    }

    /// Checks that the value is a mapping, and reports keys that are not in `section`.
    pub(super) fn mapping_with_keys<'a>(&mut self, field: Field<'a>, section: &Section) -> Option<Field<'a>> {
        let valid_keys = section.keys.iter().map(|(name, _)| *name);
        for (key, _) in self.value(&field, "a mapping", Node::entries)? {
            if valid_keys.clone().any(|name| name == key.text) || key.text.starts_with("x-") {
                continue;
            }

            let hint = self.suggest(&key.text, valid_keys.clone()).unwrap_or_else(|| {
                format!("valid keys: {}", valid_keys.clone().collect::<Vec<_>>().join(", "))
            });
            self.error_with_hint(
                &field.at.key(&sanitized(&key.text)).reported_at(key.place),
                "unknown key",
                hint,
            );
        }
        Some(field)
    }

    /// Reads the elements of a list.
    pub(super) fn list<'a>(&mut self, field: &Field<'a>) -> Option<Vec<Field<'a>>> {
        let items = self.value(field, "a list", Node::items)?.iter().enumerate();
        Some(items.map(|(number, node)| Field::new(node, field.at.item(number).path)).collect())
    }

    /// Reads a string. Numbers and booleans are accepted as written, as in HALO.
    pub(super) fn text<'a>(&mut self, field: &Field<'a>) -> Option<&'a str> {
        if field.node?.is_null() {
            return self.reject_with_hint(
                &field.at,
                "expected a string, found no value",
                Some("write \"\" for an empty string"),
            );
        }
        self.value(field, "a string", Node::text)
    }

    /// Reads a string for which `fits` returns true. For any other string, reports an error whose text is the
    /// value followed by `complaint`.
    pub(super) fn text_matching<'a>(
        &mut self,
        field: &Field<'a>,
        complaint: &str,
        fits: impl Fn(&str) -> bool,
    ) -> Option<&'a str> {
        match self.text(field)? {
            text if fits(text) => Some(text),
            _ => self.reject(&field.at, format!("{} {complaint}", field.node?.describe())),
        }
    }

    /// Reads a required name.
    pub(super) fn required_name<'a>(&mut self, field: &Field<'a>) -> Option<&'a str> {
        if field.node.is_none() {
            self.error(&field.at, "this required key is missing");
        }
        self.optional_name(field)
    }

    /// Reads an optional name, which must not be empty if it is present.
    pub(super) fn optional_name<'a>(&mut self, field: &Field<'a>) -> Option<&'a str> {
        const MAX_NAME_BYTES: usize = 255;
        self.text_matching(
            field,
            "is not a valid name: use 1 to 255 bytes, without control characters or surrounding spaces",
            |text| {
                (1..=MAX_NAME_BYTES).contains(&text.len())
                    && text.trim() == text
                    && !text.contains(char::is_control)
            },
        )
    }

    /// Reads a list of strings with their locations.
    pub(super) fn string_list(&mut self, field: &Field<'_>) -> Names {
        let mut names = Names::new();
        for item in self.list(field).unwrap_or_default() {
            if let Some(text) = self.text(&item) {
                names.push((field.at.reported_at(item.at.place), text.to_owned()));
            }
        }
        names
    }

    /// Like [`Self::string_list`], but also accepts a single string.
    pub(super) fn one_or_more(&mut self, field: &Field<'_>) -> Names {
        match field.node.and_then(Node::text) {
            Some(text) => vec![(field.at.clone(), text.to_owned())],
            None => self.string_list(field),
        }
    }

    pub(super) fn boolean(&mut self, field: &Field<'_>) -> Option<bool> {
        self.value(field, "true or false", |node| match node.text()?.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" => Some(true),
            "false" | "no" | "off" => Some(false),
            _ => None,
        })
    }

    pub(super) fn integer<T>(&mut self, field: &Field<'_>, range: RangeInclusive<T>) -> Option<T>
    where
        T: std::str::FromStr + PartialOrd + Display,
    {
        self.value(field, format_args!("a number from {} to {}", range.start(), range.end()), |node| {
            node.text()?.parse().ok().filter(|number| range.contains(number))
        })
    }

    /// Reads a duration between `min` and [`MAX_DURATION`].
    pub(super) fn duration(&mut self, field: &Field<'_>, min: Duration) -> Option<Duration> {
        let node = field.node?;
        let (range, hint) = match node.text().and_then(duration::parse) {
            Some(time) if (min..=MAX_DURATION).contains(&time) => return Some(time),
            Some(_) => (format!(" from {} to {}", format_duration(min), format_duration(MAX_DURATION)), None),
            None => (String::new(), Some("use 500ms, 30s, 2m, 1h or a number of seconds")),
        };
        self.reject_with_hint(&field.at, format!("{} is not a duration{range}", node.describe()), hint)
    }

    /// Reads a mapping of strings, with the location of each key.
    pub(super) fn string_map(&mut self, field: &Field<'_>) -> BTreeMap<String, (Location, String)> {
        let mut texts = BTreeMap::new();
        for (key, node) in self.value(field, "a mapping", Node::entries).unwrap_or_default() {
            let value = Field::new(node, field.at.key(&sanitized(&key.text)).path);
            if let Some(text) = self.text(&value) {
                texts.insert(key.text.clone(), (Location { place: key.place, ..value.at }, text.to_owned()));
            }
        }
        texts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_and_formatted() {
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
            ("5 weeks", Some(35 * 86_400_000)),
            ("99999999999999999999d", None),
            ("18446744073709551615d", None),
        ];
        for (text, millis) in table {
            let time = duration::parse(text);
            assert_eq!(time, millis.map(Duration::from_millis), "{text:?}");
            if let Some(time) = time {
                assert_eq!(duration::parse(&format_duration(time)), Some(time), "{text:?}");
            }
        }
    }
}
