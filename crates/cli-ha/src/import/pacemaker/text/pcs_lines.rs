//! Splits the output of `pcs config` into nested lines, and lines into tokens.

use super::super::element::Element;
use super::words;

/// Limits recursion. Lines that are indented deeper become siblings.
const MAX_DEPTH: usize = 16;

/// A line, and the lines that are indented below it.
#[derive(Debug)]
pub(super) struct Line {
    pub number: usize,
    pub text: String,
    pub below: Vec<Line>,
}

/// The number of a line that could not be parsed.
pub(super) struct Unparsed(pub usize);

#[derive(Debug)]
pub(super) enum Token {
    Word(String),
    /// `name=value` or `(name:value)`.
    Pair(String, String),
    /// `(id: name)` or `(name)`.
    Id(String),
}

impl Line {
    /// Returns the text before the first colon: `Attributes` for `Attributes: a=b`.
    pub(super) fn before_colon(&self) -> &str {
        self.text.split_once(':').map_or(&self.text, |(head, _)| head)
    }

    /// Returns the text after the first colon: `a=b` for `Attributes: a=b`.
    pub(super) fn after_colon(&self) -> &str {
        self.text.split_once(':').map_or("", |(_, rest)| rest.trim())
    }

    /// Returns the line joined with all lines nested below it, because pcs wraps long lines.
    pub(super) fn joined(&self) -> String {
        self.below.iter().fold(self.text.clone(), |text, line| text + " " + &line.joined())
    }

    /// Returns [`Self::after_colon`] joined with all nested lines.
    pub(super) fn joined_after_colon(&self) -> String {
        self.below.iter().fold(self.after_colon().to_owned(), |text, line| text + " " + &line.joined())
    }

    pub(super) fn unparsed(&self) -> Unparsed {
        Unparsed(self.number)
    }

    pub(super) fn element(&self, name: &str) -> Element {
        Element::new(name, self.number)
    }

    /// Splits a part of this line into tokens.
    pub(super) fn tokens(&self, text: &str) -> Result<Vec<Token>, Unparsed> {
        let mut tokens = Vec::new();
        let mut words = words(text).ok_or(self.unparsed())?.into_iter();
        while let Some(word) = words.next() {
            if !word.is_quoted
                && let Some(start) = word.text.strip_prefix('(')
            {
                // The text in parentheses may span several words.
                let mut inner = start.to_owned();
                while !inner.ends_with(')') {
                    inner = inner + " " + &words.next().ok_or(self.unparsed())?.text;
                }
                inner.pop();
                tokens.extend(parenthesized(&inner));
            } else if let Some((name, value)) = word.pair() {
                tokens.push(Token::Pair(name.to_owned(), value.to_owned()));
            } else {
                tokens.push(Token::Word(word.text));
            }
        }
        Ok(tokens)
    }

    /// Sets the pairs and the id in `text` as attributes of an element, and returns the other words.
    pub(super) fn extract_attributes(
        &self,
        text: &str,
        element: &mut Element,
    ) -> Result<Vec<String>, Unparsed> {
        Ok(self.tokens(text)?.into_iter().filter_map(|token| token.extract_attributes(element)).collect())
    }

    /// Like [`Self::extract_attributes`], for a text that must have no other words.
    pub(super) fn set_only_attributes(&self, text: &str, element: &mut Element) -> Result<(), Unparsed> {
        if self.extract_attributes(text, element)?.is_empty() { Ok(()) } else { Err(self.unparsed()) }
    }
}

impl Token {
    /// Sets a pair or an id as an attribute of `element`. If the token is a plain word, returns it instead.
    pub(super) fn extract_attributes(self, element: &mut Element) -> Option<String> {
        match self {
            Self::Word(word) => return Some(word),
            Self::Pair(name, value) => element.set(&name, &value),
            Self::Id(id) => element.set("id", &id),
        }
        None
    }
}

/// Parses the text between parentheses: options such as `a=b c=d`, one `name:value`, or an id.
fn parenthesized(text: &str) -> Vec<Token> {
    if text.contains('=') {
        let words = text.trim_start_matches("Options:").split_whitespace();
        return words
            .map(|word| {
                word.split_once('=').map_or(Token::Word(word.into()), |(name, value)| pair(name, value))
            })
            .collect();
    }

    vec![match text.split_once(':') {
        Some(("id", id)) => Token::Id(id.trim().to_owned()),
        Some((name, value)) => pair(name, value),
        None if text == "non-symmetrical" => pair("symmetrical", "false"),
        None => Token::Id(text.to_owned()),
    }]
}

fn pair(name: &str, value: &str) -> Token {
    Token::Pair(name.to_owned(), value.trim().to_owned())
}

/// Nests lines by their indentation.
pub(super) fn tree(text: &str) -> Vec<Line> {
    let mut top_level = Vec::new();
    // The stack of lines that can still get nested lines, each with its indentation. The outermost line is
    // first.
    let mut open: Vec<(usize, Line)> = Vec::new();

    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let indent = line.len() - line.trim_start().len();
        while open.last().is_some_and(|(last, _)| *last >= indent) || open.len() > MAX_DEPTH {
            close_innermost(&mut open, &mut top_level);
        }
        open.push((indent, Line { number, text: line.trim().to_owned(), below: Vec::new() }));
    }

    while !open.is_empty() {
        close_innermost(&mut open, &mut top_level);
    }
    top_level
}

fn close_innermost(open: &mut Vec<(usize, Line)>, top_level: &mut Vec<Line>) {
    let Some((_, line)) = open.pop() else { return };
    match open.last_mut() {
        Some((_, above)) => above.below.push(line),
        None => top_level.push(line),
    }
}
