//! Shell patterns for names and paths. They match bytes, like `fnmatch` in the C locale.

use std::fmt;
use std::ops::RangeInclusive;
use std::path::Path;

use super::{ParseError, PatternError};

/// An element of a pattern over bytes or over the names of a path.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Element<T> {
    One(T),
    /// Any number of items, including none.
    Star,
}

/// Returns whether `pattern` matches all `items`. `accepts` compares one element with one item.
///
/// Backtracks only to the last star, so the time is at most the product of both lengths.
fn matches<T, I>(mut pattern: &[Element<T>], mut items: I, accepts: impl Fn(&T, I::Item) -> bool) -> bool
where
    I: Iterator + Clone,
{
    // The state for backtracking: the rest of the pattern after the last star, and the items that this star
    // has not consumed.
    let mut last_star = None;
    loop {
        match pattern {
            // A final star matches all remaining items.
            [Element::Star] => return true,
            // A star first matches nothing.
            [Element::Star, rest @ ..] => {
                last_star = Some((rest, items.clone()));
                pattern = rest;
                continue;
            }
            [Element::One(expected), rest @ ..] => {
                let Some(item) = items.next() else { return false };
                if accepts(expected, item) {
                    pattern = rest;
                    continue;
                }
            }
            [] => {
                if items.next().is_none() {
                    return true;
                }
            }
        }

        // An item did not match. Let the last star consume one more item, and try the rest of the pattern
        // again.
        let Some((after_star, unconsumed)) = &mut last_star else { return false };
        unconsumed.next();
        pattern = after_star;
        items = unconsumed.clone();
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum ByteSet {
    Literal(u8),
    Any,
    Class { negated: bool, ranges: Vec<RangeInclusive<u8>> },
}

impl ByteSet {
    /// `spellings` are the forms of one byte that count as equal.
    fn contains<const N: usize>(&self, spellings: [u8; N]) -> bool {
        match self {
            Self::Literal(byte) => spellings.contains(byte),
            Self::Any => true,
            Self::Class { negated, ranges } => {
                *negated != ranges.iter().any(|range| spellings.iter().any(|byte| range.contains(byte)))
            }
        }
    }

    /// Parses the text that follows a `[`, and returns the text after the `]`.
    fn parse_class(text: &[u8]) -> Result<(Self, &[u8]), PatternError> {
        let negated = matches!(text, [b'!' | b'^', ..]);
        let mut rest = &text[usize::from(negated)..];
        let mut ranges = Vec::new();
        loop {
            let (first, after_first) = class_member(rest)?;
            let (last, after_last) = match after_first {
                [b'-', end @ ..] if !end.starts_with(b"]") => class_member(end)?,
                _ => (first, after_first),
            };
            if first > last {
                return Err(PatternError::ReversedRange);
            }
            ranges.push(first..=last);
            rest = after_last;
            if let [b']', after_class @ ..] = rest {
                return Ok((Self::Class { negated, ranges }, after_class));
            }
        }
    }
}

fn class_member(text: &[u8]) -> Result<(u8, &[u8]), PatternError> {
    match text {
        [] => Err(PatternError::UnclosedClass),
        [b'[', b':' | b'=' | b'.', ..] => Err(PatternError::NamedClass),
        [b'\\', 0x80..=0xff, ..] | [0x80..=0xff, ..] => Err(PatternError::NonAsciiClass),
        [b'\\', byte, rest @ ..] | [byte, rest @ ..] => Ok((*byte, rest)),
    }
}

/// A pattern with `*`, `?`, `[...]` and backslash escapes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Glob {
    /// The source, with a backslash before each double quote.
    text: String,
    elements: Vec<Element<ByteSet>>,
}

impl Glob {
    pub(crate) fn parse(text: &str) -> Result<Self, ParseError> {
        let elements = parse_elements(text.as_bytes()).map_err(|cause| invalid(text, cause))?;
        Ok(Self { text: escape(text, &['"']), elements })
    }

    /// Parses a pattern for one name in a directory.
    pub(super) fn parse_name(text: &str) -> Result<Self, ParseError> {
        match text {
            "" | "." | ".." => Err(invalid(text, PatternError::ImpossibleName)),
            _ if text.contains('/') => Err(invalid(text, PatternError::SlashInName)),
            _ => Self::parse(text),
        }
    }

    pub(crate) fn matches(&self, text: &[u8]) -> bool {
        matches(&self.elements, text.iter(), |set, byte| set.contains([*byte]))
    }

    pub(super) fn matches_ignoring_case(&self, text: &[u8]) -> bool {
        matches(&self.elements, text.iter(), |set, byte| {
            set.contains([byte.to_ascii_lowercase(), byte.to_ascii_uppercase()])
        })
    }

    pub(super) fn is_literal(&self) -> bool {
        self.literal().is_some()
    }

    /// Returns the only text that matches, unless the pattern has wildcards.
    fn literal(&self) -> Option<Vec<u8>> {
        let bytes = self.elements.iter().map(|element| match element {
            Element::One(ByteSet::Literal(byte)) => Some(*byte),
            _ => None,
        });
        bytes.collect()
    }
}

/// Puts a backslash before each of the `special` characters that has none.
pub(crate) fn escape(pattern: &str, special: &[char]) -> String {
    let mut escaped = String::new();
    let mut is_escaped = false;
    for character in pattern.chars() {
        if special.contains(&character) && !is_escaped {
            escaped.push('\\');
        }
        escaped.push(character);
        is_escaped = character == '\\' && !is_escaped;
    }
    escaped
}

fn parse_elements(mut text: &[u8]) -> Result<Vec<Element<ByteSet>>, PatternError> {
    let mut elements = Vec::new();
    loop {
        let (element, rest) = match text {
            [] => return Ok(elements),
            [b'\\'] => return Err(PatternError::FinalBackslash),
            [b'{', ..] => return Err(PatternError::Braces),
            [b'*', rest @ ..] => (Element::Star, rest),
            [b'?', rest @ ..] => (Element::One(ByteSet::Any), rest),
            [b'[', rest @ ..] => ByteSet::parse_class(rest).map(|(set, rest)| (Element::One(set), rest))?,
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => (Element::One(ByteSet::Literal(*byte)), rest),
        };
        elements.push(element);
        text = rest;
    }
}

fn invalid(pattern: &str, cause: PatternError) -> ParseError {
    ParseError::InvalidPattern { pattern: pattern.to_owned(), cause }
}

impl fmt::Display for Glob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.text)
    }
}

/// A pattern for paths relative to the root. `**` matches any number of names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PathGlob(Vec<Element<Glob>>);

impl PathGlob {
    pub(super) fn exact(text: &str, mount: &Path) -> Result<Self, ParseError> {
        let elements = parse_path(text, mount)?;
        if elements.is_empty() || text.ends_with('/') || text.ends_with("/.") {
            return Err(invalid(text, PatternError::EqualsDirectory));
        }
        Ok(Self(elements))
    }

    /// Matches a directory and everything below it.
    pub(super) fn under(text: &str, mount: &Path) -> Result<Self, ParseError> {
        let mut elements = parse_path(text, mount)?;
        elements.push(Element::Star);
        Ok(Self(elements))
    }

    pub(super) fn matches(&self, path: &[u8]) -> bool {
        matches(&self.0, path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()), Glob::matches)
    }

    /// Returns the path up to the first name with a wildcard. Everything that matches is at or below it.
    pub(crate) fn fixed_start(&self) -> Vec<u8> {
        let mut path = Vec::new();
        for element in &self.0 {
            let Element::One(glob) = element else { break };
            let Some(name) = glob.literal() else { break };
            crate::paths::push(&mut path, &name);
        }
        path
    }

    /// Returns whether a name has brackets that look like a part of it, such as `run[2024]`.
    pub(crate) fn has_suspicious_class(&self) -> bool {
        self.names().flat_map(|name| &name.elements).any(|element| match element {
            Element::One(ByteSet::Class { negated: false, ranges }) => {
                ranges.len() > 2 && ranges.iter().all(|range| range.start() == range.end())
            }
            _ => false,
        })
    }

    pub(crate) fn has_space_around_a_name(&self) -> bool {
        self.names().any(|name| name.text.trim() != name.text)
    }

    fn names(&self) -> impl Iterator<Item = &Glob> {
        self.0.iter().filter_map(|element| match element {
            Element::One(name) => Some(name),
            Element::Star => None,
        })
    }

    /// Returns whether the user probably meant the pattern to match a whole tree, although it matches no
    /// files at deeper levels. Examples are `scratch` and `*.tmp`.
    pub(crate) fn is_suspiciously_shallow(&self) -> bool {
        match self.0.as_slice() {
            [Element::One(only)] if !only.is_literal() => true,
            [.., Element::Star, Element::One(last)] if last.text == "*" => false,
            [.., Element::One(last)] => {
                last.text == "*" || (last.is_literal() && !last.text.trim_start_matches('.').contains('.'))
            }
            _ => false,
        }
    }
}

/// Returns one element for each name of a path, relative to the root of the file system.
///
/// An absolute path must be at or below `mount`. The name `**` becomes `Element::Star`, which matches any
/// number of names.
fn parse_path(text: &str, mount: &Path) -> Result<Vec<Element<Glob>>, ParseError> {
    if text.is_empty() {
        return Err(invalid(text, PatternError::EmptyPath));
    }
    // No shell expands the policy file, so such a pattern would silently match nothing.
    if text.starts_with(['~', '$']) {
        return Err(invalid(text, PatternError::ShellExpansion));
    }

    if text.starts_with('/') {
        let Some(relative) = Path::new(text).strip_prefix(mount).ok().and_then(Path::to_str) else {
            return Err(ParseError::OutsideMount { path: text.to_owned(), mount: mount.to_owned() });
        };
        // The relative path may be empty, or start with `~` or `$`. The prefix `./` keeps the two checks
        // above from rejecting it.
        return parse_path(&format!("./{relative}"), mount);
    }

    let mut elements = Vec::new();
    for name in text.split('/') {
        match name {
            "" | "." => {}
            ".." => return Err(invalid(text, PatternError::ParentDirectory)),
            "**" => elements.push(Element::Star),
            _ if name.contains("**") => return Err(invalid(text, PatternError::PartialDoubleStar)),
            _ => elements.push(Element::One(Glob::parse(name)?)),
        }
    }
    Ok(elements)
}

/// Writes the operator and the pattern.
impl fmt::Display for PathGlob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (operator, elements) = match self.0.as_slice() {
            [directory @ .., Element::Star] => ("under", directory),
            all => ("==", all),
        };
        let names = elements.iter().map(|element| match element {
            Element::One(glob) => glob.text.as_str(),
            Element::Star => "**",
        });
        let mut names: Vec<_> = names.collect();
        if names.first().is_none_or(|first| first.starts_with(['~', '$'])) {
            names.insert(0, ".");
        }
        write!(f, "{operator} \"{}\"", names.join("/"))
    }
}
