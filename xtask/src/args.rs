//! A minimal command-line parser. Compiling clap would delay every CI run.

use std::num::NonZeroU32;
use std::time::Duration;

use crate::Result;

/// The arguments that have not been consumed yet.
pub struct Args(Vec<String>);

impl Args {
    pub fn new(words: impl Iterator<Item = String>) -> Self {
        Self(words.collect())
    }

    /// Consumes an option without a value, and returns whether it was given.
    pub fn flag(&mut self, name: &str) -> bool {
        let count = self.0.len();
        self.0.retain(|word| word != name);
        self.0.len() < count
    }

    /// Consumes the first `NAME VALUE`.
    pub fn value(&mut self, name: &str) -> Result<Option<String>> {
        let Some(index) = self.0.iter().position(|word| word == name) else { return Ok(None) };
        self.0.remove(index);
        if index == self.0.len() {
            return Err(format!("{name} needs a value").into());
        }
        Ok(Some(self.0.remove(index)))
    }

    /// Consumes the first `NAME SECONDS`.
    pub fn seconds(&mut self, name: &str) -> Result<Option<Duration>> {
        let Some(text) = self.value(name)? else { return Ok(None) };
        match text.parse::<NonZeroU32>() {
            Ok(seconds) => Ok(Some(Duration::from_secs(seconds.get().into()))),
            Err(_) => Err(format!("{name} must be a positive number of seconds, not `{text}`").into()),
        }
    }

    /// Consumes every `NAME VALUE,VALUE...`.
    pub fn list(&mut self, name: &str) -> Result<Vec<String>> {
        let mut values = Vec::new();
        while let Some(value) = self.value(name)? {
            values.extend(value.split(',').map(str::to_owned));
        }
        Ok(values)
    }

    /// Returns the positional arguments. Fails if an option is left.
    pub fn positional(self) -> Result<Vec<String>> {
        match self.0.iter().find(|word| word.starts_with('-')) {
            Some(option) => Err(format!("unknown option `{option}`; see `cargo xtask help`").into()),
            None => Ok(self.0),
        }
    }

    /// Fails if any argument is left.
    pub fn finish(self) -> Result {
        match self.positional()?.first() {
            Some(word) => Err(format!("unexpected argument `{word}`; see `cargo xtask help`").into()),
            None => Ok(()),
        }
    }
}
