//! Converts YAML nodes to strings, numbers and durations, and collects the errors and warnings.
//!
//! An invalid value records an error and reads as `None`. The caller continues in order to find more errors, and
//! must discard its result if there are any.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

use coordinatool_base::config::suggest::nearest;
use coordinatool_base::duration;

use crate::{Dialect, Fault, Field, Key, Location, Node, Place, Problem};

/// Limits the number of "did you mean" searches, because each is slow.
const MAX_SUGGESTIONS: usize = 100;
/// The longest accepted duration. An administrator may really want a day, but more than a month is taken to
/// be a mistake.
pub const MAX_DURATION: Duration = Duration::from_secs(31 * 86_400);

/// The strings of a list, each with its own position and the list's key path.
pub type Names = Vec<(Location, String)>;

/// Reads typed values and collects the problems found.
pub struct Reader {
    dialect: &'static Dialect,
    /// File names, indexed by [`Place::file`].
    files: Vec<String>,
    pub errors: Vec<Problem>,
    pub warnings: Vec<Problem>,
    /// The locations of secrets that are written inline.
    pub inline_secrets: Vec<Location>,
    suggestions: usize,
}

impl Reader {
    pub fn new(dialect: &'static Dialect, files: Vec<String>) -> Self {
        Self {
            dialect,
            files,
            errors: Vec::new(),
            warnings: Vec::new(),
            inline_secrets: Vec::new(),
            suggestions: 0,
        }
    }

    /// Returns the field for the top level of a file.
    pub fn root<'a>(&self, node: &'a Node) -> Field<'a> {
        Field { at: Location::new(node.place, ""), node: Some(node), dialect: self.dialect }
    }

    /// Returns the name of the file that contains `at`.
    pub fn file(&self, at: &Location) -> &str {
        self.files.get(at.place.file).map_or("", String::as_str)
    }

    /// Formats the location `of` as `line 4`, for a message that is reported at `reported_at`. If the two
    /// locations are in different files, the result includes the file name: `ha.yaml:4`.
    pub fn describe_line(&self, of: &Location, reported_at: &Location) -> String {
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

    pub fn error(&mut self, at: &Location, message: impl Into<String>) {
        self.error_with_hint(at, message, None);
    }

    pub fn error_with_hint(
        &mut self,
        at: &Location,
        message: impl Into<String>,
        hint: impl Into<Option<String>>,
    ) {
        if self.errors.len() < self.dialect.max_errors {
            self.errors.push(self.problem(at, message.into(), hint.into()));
        }
    }

    /// Reports an error and returns `None`, for a value that cannot be used.
    pub fn reject<T>(&mut self, at: &Location, message: impl Into<String>) -> Option<T> {
        self.reject_with_hint(at, message, None)
    }

    pub fn reject_with_hint<T>(
        &mut self,
        at: &Location,
        message: impl Into<String>,
        hint: Option<&str>,
    ) -> Option<T> {
        self.error_with_hint(at, message, hint.map(str::to_owned));
        None
    }

    /// Reports an unknown word, and suggests the most similar of the `known` words.
    pub fn error_with_suggestion<'a>(
        &mut self,
        at: &Location,
        message: String,
        word: &str,
        known: impl Iterator<Item = &'a str>,
    ) {
        let hint = self.suggest(word, known);
        self.error_with_hint(at, message, hint);
    }

    pub fn warn(&mut self, at: &Location, message: impl Into<String>) {
        self.warn_with_hint(at, message, None);
    }

    pub fn warn_with_hint(
        &mut self,
        at: &Location,
        message: impl Into<String>,
        hint: impl Into<Option<String>>,
    ) {
        self.warnings.push(self.problem(at, message.into(), hint.into()));
    }

    /// Parses the text of the file with this index, and reports its syntax errors.
    pub fn parse(&mut self, text: &str, file: usize) -> Option<Node> {
        let faults = match crate::parse(text, file) {
            Ok(root) => return Some(root),
            Err(faults) => faults,
        };
        for Fault { place, path, message, hint } in faults {
            self.error_with_hint(&Location { place, path }, message, hint.map(str::to_owned));
        }
        None
    }

    /// Calls [`nearest`], but returns `None` after `MAX_SUGGESTIONS` calls.
    pub fn nearest<'a>(
        &mut self,
        word: &str,
        candidates: impl IntoIterator<Item = &'a str>,
    ) -> Option<&'a str> {
        self.suggestions += 1;
        if self.suggestions > MAX_SUGGESTIONS { None } else { nearest(word, candidates) }
    }

    /// Returns a "did you mean ...?" hint if a candidate is similar to `word`.
    pub fn suggest<'a>(
        &mut self,
        word: &str,
        candidates: impl IntoIterator<Item = &'a str>,
    ) -> Option<String> {
        self.nearest(word, candidates).map(|candidate| format!("did you mean {candidate}?"))
    }

    /// Converts a value with `read`. If that fails, reports an error that names the `expected` type.
    pub fn value<'a, T>(
        &mut self,
        field: &Field<'a>,
        expected: impl Display,
        read: impl FnOnce(&'a Node) -> Option<T>,
    ) -> Option<T> {
        let node = field.node?;
        read(node)
            .or_else(|| self.reject(&field.at, format!("expected {expected}, found {}", node.describe())))
    }

    /// Reads the keys and values of a mapping.
    pub fn entries<'a>(&mut self, field: &Field<'a>) -> Option<Vec<(&'a Key, Field<'a>)>> {
        self.value(field, "a mapping", Node::entries)?;
        Some(field.entries())
    }

    /// Checks that the value is a mapping, and reports its keys that are not in `known`.
    pub fn mapping_with_keys<'a>(&mut self, field: Field<'a>, known: &[&str]) -> Option<Field<'a>> {
        for (key, value) in self.entries(&field)? {
            let is_extension = self.dialect.allows_extension_keys && key.text.starts_with("x-");
            if is_extension || known.contains(&key.text.as_str()) {
                continue;
            }

            let suggestion = self.suggest(&key.text, known.iter().copied());
            let mut hint = suggestion.unwrap_or_else(|| format!("valid keys: {}", known.join(", ")));
            // In `{when: a, b}`, the text after the comma is a key without a value.
            if value.node.is_some_and(Node::is_null) {
                hint += " (in `{...}`, put single quotes around a value with commas)";
            }
            self.error_with_hint(&value.at.reported_at(key.place), "unknown key", hint);
        }
        Some(field)
    }

    /// Reads the elements of a list.
    pub fn list<'a>(&mut self, field: &Field<'a>) -> Option<Vec<Field<'a>>> {
        let items = self.value(field, "a list", Node::items)?.iter().enumerate();
        Some(items.map(|(number, node)| field.item(number, node)).collect())
    }

    /// Returns the value of `key`, and reports an error if it is missing. `meaning` completes the advice "set it
    /// to ...".
    pub fn required<'a>(&mut self, mapping: &Field<'a>, key: &str, meaning: &str) -> Field<'a> {
        if !mapping.has(key) {
            self.error(&mapping.at, format!("`{key}` is missing; set it to {meaning}"));
        }
        mapping.get(key)
    }

    /// Parses a scalar that is not empty, without its surrounding white space.
    pub fn parsed<T, E: Display>(
        &mut self,
        field: &Field<'_>,
        parser: impl FnOnce(&str) -> Result<T, E>,
    ) -> Option<T> {
        match parser(self.single_value(field)?) {
            Ok(value) => Some(value),
            Err(error) => self.reject(&field.at, error.to_string()),
        }
    }

    /// Like [`Self::parsed`], for the value of `key` in a mapping.
    pub fn optional<T, E: Display>(
        &mut self,
        mapping: &Field<'_>,
        key: &str,
        parser: impl FnOnce(&str) -> Result<T, E>,
    ) -> Option<T> {
        self.parsed(&mapping.get(key), parser)
    }

    fn single_value<'a>(&mut self, field: &Field<'a>) -> Option<&'a str> {
        self.value(field, "a single value", |node| {
            let text = node.text()?.trim();
            if text.is_empty() || node.is_null() { None } else { Some(text) }
        })
    }

    /// Like [`Self::parsed`], for a scalar or for each element of a list that is not empty.
    pub fn each_parsed<T, E: Display>(
        &mut self,
        field: &Field<'_>,
        parser: impl Fn(&str) -> Result<T, E>,
    ) -> Option<Vec<T>> {
        if field.node?.items().is_some_and(<[_]>::is_empty) {
            return self.reject(&field.at, "the list is empty");
        }
        // Parse all elements before collecting the results, so that the error of each one is recorded.
        let values: Vec<_> = field.elements().iter().map(|element| self.parsed(element, &parser)).collect();
        values.into_iter().collect()
    }

    /// Reads a string. Numbers and booleans are accepted as written, as in HALO.
    pub fn text<'a>(&mut self, field: &Field<'a>) -> Option<&'a str> {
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
    pub fn text_matching<'a>(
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
    pub fn required_name<'a>(&mut self, field: &Field<'a>) -> Option<&'a str> {
        if field.node.is_none() {
            self.error(&field.at, "this required key is missing");
        }
        self.optional_name(field)
    }

    /// Reads an optional name, which must not be empty if it is present.
    pub fn optional_name<'a>(&mut self, field: &Field<'a>) -> Option<&'a str> {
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
    pub fn string_list(&mut self, field: &Field<'_>) -> Names {
        let mut names = Names::new();
        for item in self.list(field).unwrap_or_default() {
            if let Some(text) = self.text(&item) {
                names.push((field.at.reported_at(item.at.place), text.to_owned()));
            }
        }
        names
    }

    /// Like [`Self::string_list`], but also accepts a single string.
    pub fn one_or_more(&mut self, field: &Field<'_>) -> Names {
        match field.node.and_then(Node::text) {
            Some(text) => vec![(field.at.clone(), text.to_owned())],
            None => self.string_list(field),
        }
    }

    pub fn boolean(&mut self, field: &Field<'_>) -> Option<bool> {
        self.value(field, "true or false", |node| match node.text()?.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" => Some(true),
            "false" | "no" | "off" => Some(false),
            _ => None,
        })
    }

    pub fn integer<T>(&mut self, field: &Field<'_>, range: RangeInclusive<T>) -> Option<T>
    where
        T: std::str::FromStr + PartialOrd + Display,
    {
        self.value(field, format_args!("a number from {} to {}", range.start(), range.end()), |node| {
            node.text()?.parse().ok().filter(|number| range.contains(number))
        })
    }

    /// Reads a duration between `min` and [`MAX_DURATION`].
    pub fn duration(&mut self, field: &Field<'_>, min: Duration) -> Option<Duration> {
        let node = field.node?;
        let (range, hint) = match node.text().and_then(duration::parse) {
            Some(time) if (min..=MAX_DURATION).contains(&time) => return Some(time),
            Some(_) => (
                format!(" from {} to {}", duration::exact_short(min), duration::exact_short(MAX_DURATION)),
                None,
            ),
            None => (String::new(), Some("use 500ms, 30s, 2m, 1h or a number of seconds")),
        };
        self.reject_with_hint(&field.at, format!("{} is not a duration{range}", node.describe()), hint)
    }

    /// Reads a mapping of strings, with the location of each key.
    pub fn string_map(&mut self, field: &Field<'_>) -> BTreeMap<String, (Location, String)> {
        let mut texts = BTreeMap::new();
        for (key, value) in self.entries(field).unwrap_or_default() {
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
    use crate::{ErrorLocation, NullValue};

    const LENIENT: Dialect = Dialect {
        null: NullValue::Missing,
        errors_at: ErrorLocation::ValueWithPath,
        allows_extension_keys: true,
        max_errors: usize::MAX,
    };
    const STRICT: Dialect = Dialect {
        null: NullValue::Invalid,
        errors_at: ErrorLocation::Key,
        allows_extension_keys: false,
        max_errors: 2,
    };

    /// Reads `rules: [{size: NUMBER}]`, and returns the line, the column and the key of each error.
    fn errors(dialect: &'static Dialect, text: &str) -> Vec<(usize, usize, String)> {
        let mut reader = Reader::new(dialect, Vec::new());
        let root = reader.parse(text, 0).unwrap();
        for rule in reader.list(&reader.root(&root).get("rules")).unwrap_or_default() {
            if let Some(rule) = reader.mapping_with_keys(rule, &["size"]) {
                reader.parsed(&rule.get("size"), str::parse::<u8>);
            }
        }
        reader.errors.into_iter().map(|error| (error.line, error.column.unwrap(), error.key)).collect()
    }

    #[test]
    fn the_dialect_decides_about_null_and_extension_keys() {
        for text in ["rules:", "rules: [{size: ~}]", "rules: [{x-note: a}]"] {
            assert_eq!((errors(&LENIENT, text).len(), errors(&STRICT, text).len()), (0, 1), "{text}");
        }
    }

    #[test]
    fn the_dialect_decides_where_and_how_many_errors_are_reported() {
        let text = "rules:\n- size:\n    big\n- sise: 1\n- 7";
        let at = |line, column, key: &str| (line, column, key.to_owned());
        assert_eq!(
            errors(&LENIENT, text),
            [at(3, 5, "rules[0].size"), at(4, 3, "rules[1].sise"), at(5, 3, "rules[2]")]
        );
        assert_eq!(errors(&STRICT, text), [at(2, 3, "size"), at(4, 3, "sise")]);
    }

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
                assert_eq!(duration::parse(&duration::exact_short(time)), Some(time), "{text:?}");
            }
        }
    }
}
