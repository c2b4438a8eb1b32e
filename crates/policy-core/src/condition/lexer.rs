//! Splits a condition into tokens.

use std::fmt;

use super::ParseError;

const OPERATOR_CHARACTERS: [char; 6] = ['=', '!', '<', '>', '&', '|'];
const PUNCTUATION: [char; 5] = ['(', ')', '[', ']', ','];
const QUOTES: [char; 2] = ['"', '\''];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Token<'a> {
    Word(&'a str),
    Symbol(&'a str),
    /// The text between the quotes. Backslashes are kept, because patterns interpret them.
    Quoted(&'a str),
    End,
}

pub(super) fn tokens(text: &str) -> Result<Vec<Token<'_>>, ParseError> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let (token, after) = next_token(rest, first)?;
        tokens.push(token);
        rest = after.trim_start();
    }
    Ok(tokens)
}

/// Returns the token at the start of `text`, whose first character is `first`, and the text after it.
fn next_token(text: &str, first: char) -> Result<(Token<'_>, &str), ParseError> {
    if QUOTES.contains(&first) {
        quoted(&text[1..], first)
    } else if PUNCTUATION.contains(&first) {
        Ok((Token::Symbol(&text[..1]), &text[1..]))
    } else if OPERATOR_CHARACTERS.contains(&first) {
        let (symbol, after) = split_while(text, |c| OPERATOR_CHARACTERS.contains(&c));
        Ok((Token::Symbol(symbol), after))
    } else if is_word_character(first) {
        let (word, after) = split_while(text, is_word_character);
        Ok((Token::Word(word), after))
    } else {
        // Typographic quotes, for example, must not become part of a pattern.
        Err(ParseError::UnexpectedCharacter(first))
    }
}

fn split_while(text: &str, belongs: fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}

fn is_word_character(character: char) -> bool {
    character.is_alphanumeric() || "_-./*?@:+".contains(character)
}

fn quoted(text: &str, quote: char) -> Result<(Token<'_>, &str), ParseError> {
    let mut is_escaped = false;
    for (offset, character) in text.char_indices().take_while(|(_, character)| !character.is_control()) {
        if character == quote && !is_escaped {
            return Ok((Token::Quoted(&text[..offset]), &text[offset + 1..]));
        }
        is_escaped = character == '\\' && !is_escaped;
    }
    Err(ParseError::UnclosedQuote { quote, text: text.to_owned() })
}

impl fmt::Display for Token<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Word(text) | Self::Symbol(text) => write!(f, "`{text}`"),
            Self::Quoted(text) => write!(f, "\"{text}\""),
            Self::End => f.write_str("the end of the condition"),
        }
    }
}
