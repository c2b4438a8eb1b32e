//! Tables of the words that a policy file accepts for a value.

use std::fmt;

use coordinatool_base::config::suggest::nearest;

pub(crate) struct Keywords<T: 'static> {
    /// The kind of word, for error messages.
    pub noun: &'static str,
    pub words: &'static [(&'static str, T)],
}

impl<T: Copy + PartialEq> Keywords<T> {
    pub(crate) fn parse(&self, word: &str) -> Result<T, UnknownWord> {
        if let Some((_, value)) = self.words.iter().find(|(known, _)| *known == word) {
            return Ok(*value);
        }

        let known: Vec<_> = self.words.iter().map(|(known, _)| *known).collect();
        Err(UnknownWord::new(self.noun, word, &known))
    }

    /// Returns the word for a value. If several words stand for the value, returns the first in the table.
    pub(crate) fn word(&self, value: T) -> &'static str {
        self.words.iter().find(|(_, known)| *known == value).map_or("?", |(word, _)| word)
    }
}

/// The error for a word that is not in the table. Its text suggests a similar word, or else lists all valid
/// words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownWord {
    noun: &'static str,
    word: String,
    advice: Advice,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Advice {
    Similar(&'static str),
    OneOf(Vec<&'static str>),
}

impl UnknownWord {
    pub(crate) fn new(noun: &'static str, word: &str, known: &[&'static str]) -> Self {
        match nearest(word, known.iter().copied()) {
            Some(similar) => Self::fallback_host(noun, word, similar),
            None => Self { noun, word: word.to_owned(), advice: Advice::OneOf(known.to_vec()) },
        }
    }

    pub(crate) fn fallback_host(noun: &'static str, word: &str, similar: &'static str) -> Self {
        Self { noun, word: word.to_owned(), advice: Advice::Similar(similar) }
    }
}

impl fmt::Display for UnknownWord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "unknown {} `{}`", self.noun, coordinatool_yaml::sanitized(&self.word))?;
        match &self.advice {
            Advice::Similar(similar) => write!(f, ", did you mean `{similar}`?"),
            Advice::OneOf(known) => write!(f, "; use one of: {}", known.join(", ")),
        }
    }
}

impl std::error::Error for UnknownWord {}
