//! Splits a configuration into tokens, and resolves includes and variables (`conf_lex.l`).

use std::path::Path;

use super::tree::Place;
use super::{Error, Result, Sources};

/// `MAX_INCLUDE_DEPTH` of robinhood.
const MAX_INCLUDE_DEPTH: usize = 10;
/// The limit on the size of all files together. A file counts each time that it is included.
const MAX_TOTAL_BYTES: usize = 1 << 20;
/// Robinhood truncates values to less than `MAXSTRLEN` bytes.
const MAX_VALUE_BYTES: usize = 1023;
const INCLUDE: &str = "%include";
/// Longer symbols come first.
const SYMBOLS: [&str; 14] = ["==", "!=", "<>", "<=", ">=", "<", ">", "=", "{", "}", "(", ")", ",", ";"];
/// These ignore case, because robinhood builds its lexer with `flex -i`.
const KEYWORDS: [&str; 5] = ["and", "or", "not", "union", "inter"];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Token {
    /// Punctuation or a keyword.
    Symbol(&'static str),
    Identifier(String),
    Value(String),
}

pub(super) fn tokens(path: &Path, sources: &dyn Sources) -> Result<Vec<(Token, Place)>> {
    let mut lexer = Lexer { sources, tokens: Vec::new(), total_bytes: 0 };
    let text = sources.read(path).map_err(|error| Error { place: None, message: error.to_string() })?;
    lexer.add_file(path, &text, 0)?;
    Ok(lexer.tokens)
}

struct Lexer<'a> {
    sources: &'a dyn Sources,
    tokens: Vec<(Token, Place)>,
    total_bytes: usize,
}

impl Lexer<'_> {
    /// Adds the tokens of one file, and those of the files that it includes.
    fn add_file(&mut self, path: &Path, text: &str, include_depth: usize) -> Result<()> {
        let mut place = Place { file: path.into(), line: 1 };
        self.total_bytes += text.len();
        if self.total_bytes > MAX_TOTAL_BYTES {
            return Err(place.error(format!("the files are larger than {MAX_TOTAL_BYTES} bytes in total")));
        }

        let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
        let mut rest = text.as_str();
        while !rest.is_empty() {
            let after = self.consume(rest, &place, include_depth)?;
            let consumed = &rest[..rest.len() - after.len()];
            place.line += consumed.matches('\n').count();
            rest = after;
        }
        Ok(())
    }

    /// Consumes white space, a comment, an include or a token, and returns the text after it.
    ///
    /// A token is appended to `tokens`, and so are all tokens of an included file.
    fn consume<'t>(&mut self, text: &'t str, place: &Place, include_depth: usize) -> Result<&'t str> {
        if text.starts_with(char::is_whitespace) {
            return Ok(text.trim_start());
        }
        if text.starts_with('#') || text.starts_with("//") {
            return Ok(text.trim_start_matches(|c| c != '\n'));
        }

        if let Some((directive, argument)) = text.split_at_checked(INCLUDE.len())
            && directive.eq_ignore_ascii_case(INCLUDE)
        {
            let (name, after) = parse_quoted(argument.trim_start(), place)?;
            self.add_included_file(name, place, include_depth)?;
            return Ok(after);
        }

        let (token, after) = self.parse_token(text, place)?;
        // Robinhood would silently truncate a longer value, so the conversion could mean something else.
        if let Token::Value(value) | Token::Identifier(value) = &token
            && value.len() > MAX_VALUE_BYTES
        {
            return Err(place.error(format!("a value is longer than {MAX_VALUE_BYTES} bytes")));
        }
        self.tokens.push((token, place.clone()));
        Ok(after)
    }

    fn add_included_file(&mut self, name: String, place: &Place, include_depth: usize) -> Result<()> {
        if include_depth == MAX_INCLUDE_DEPTH {
            return Err(
                place.error(format!("includes form a loop or are more than {MAX_INCLUDE_DEPTH} deep"))
            );
        }
        let name = match name.strip_prefix('$') {
            Some(variable) => self.variable(variable, place)?,
            None => name,
        };
        let path = place.file.parent().unwrap_or(Path::new("")).join(name);
        let text = self.sources.read(&path).map_err(|cause| place.error(format!("%include: {cause}")))?;
        self.add_file(&path, &text, include_depth + 1)
    }

    fn parse_token<'t>(&self, text: &'t str, place: &Place) -> Result<(Token, &'t str)> {
        if let Some(symbol) = SYMBOLS.into_iter().find(|symbol| text.starts_with(symbol)) {
            return Ok((Token::Symbol(if symbol == "<>" { "!=" } else { symbol }), &text[symbol.len()..]));
        }
        if text.starts_with(['"', '\'']) {
            return parse_quoted(text, place).map(|(value, after)| (Token::Value(value), after));
        }

        let end = text.find(|c: char| c.is_whitespace() || "\"'#(),;=<>!{}".contains(c));
        let (word, after) = text.split_at(end.unwrap_or(text.len()));
        let token = if word.is_empty() {
            return Err(place.error("unexpected `!`"));
        } else if let Some(keyword) = KEYWORDS.into_iter().find(|keyword| keyword.eq_ignore_ascii_case(word))
        {
            Token::Symbol(keyword)
        } else if let Some(name) = word.strip_prefix('$').filter(|name| is_identifier(name)) {
            Token::Value(self.variable(name, place)?)
        } else if is_identifier(word) {
            Token::Identifier(word.to_owned())
        } else {
            Token::Value(word.to_owned())
        };
        Ok((token, after))
    }

    fn variable(&self, name: &str, place: &Place) -> Result<String> {
        let value = self.sources.variable(name);
        value.ok_or_else(|| place.error(format!("the environment variable {name} is not set")))
    }
}

fn is_identifier(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_alphabetic() || "_.".contains(c))
        && word.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))
}

/// Returns the string at the start of `text`, and the text after it.
fn parse_quoted<'t>(text: &'t str, place: &Place) -> Result<(String, &'t str)> {
    let mut characters = text.chars();
    let Some(quote @ ('"' | '\'')) = characters.next() else { return Err(place.error("expected a quote")) };
    let mut value = String::new();
    loop {
        match characters.next() {
            None | Some('\n') => return Err(place.error("a closing quote is missing")),
            Some('\\') if quote == '"' => value.extend(characters.next().filter(|escaped| *escaped != '\n')),
            Some(character) if character == quote => return Ok((value, characters.as_str())),
            Some(character) => value.push(character),
        }
    }
}
