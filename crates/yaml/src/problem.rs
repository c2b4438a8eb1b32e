//! Errors and warnings about a configuration, with their source locations.

use std::fmt;

/// An error or warning about a configuration file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The file name, as the caller gave it.
    pub file: String,
    /// The 1-based line, or 0 for the whole file.
    pub line: usize,
    /// The 1-based column, in characters.
    pub column: Option<usize>,
    /// The path of the key, such as `hosts[1].fence_agent`. Empty for the whole file.
    pub key: String,
    pub message: String,
    /// How to fix the problem.
    pub hint: Option<String>,
}

impl Problem {
    /// Creates a problem that concerns the whole file.
    pub fn of_file(file: &str, message: impl Into<String>) -> Self {
        let key = String::new();
        let message = message.into();
        Self { file: file.to_owned(), line: 0, column: None, key, message, hint: None }
    }

    /// Adds advice on how to fix the problem.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.file)?;
        if self.line > 0 {
            write!(f, ":{}", self.line)?;
        }
        f.write_str(": ")?;
        if !self.key.is_empty() {
            write!(f, "{}: ", self.key)?;
        }
        f.write_str(&self.message)?;
        if let Some(hint) = &self.hint {
            write!(f, "; {hint}")?;
        }
        Ok(())
    }
}
