//! Reads the configuration file and the environment for one program.
//!
//! The order of precedence is that of the C version: command line, environment, file, default. A program starts
//! with the defaults, applies the result of [`load`] in order, and applies its options last.

use std::ffi::OsString;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use coordinatool_base::config::{Line, LineKind, Problem, decode, lines};
use coordinatool_base::error::Result;

use crate::declaration::{Key, KeySet, find, unknown_key};
use crate::keys::KEYS;
use crate::programs::{Program, Reaction};

/// The path that is used when neither `-c` nor `COORDINATOOL_CONF` is given. A missing file at this path is
/// not an error.
pub const DEFAULT_PATH: &str = "/etc/coordinatool.conf";
/// The environment variable that names the configuration file. A file named this way must exist.
pub const CONF_ENV: &str = "COORDINATOOL_CONF";

/// Access to environment variables and files, which tests can replace.
pub trait Sources {
    /// Returns the value of an environment variable.
    fn env(&self, name: &str) -> Option<OsString>;
    /// Reads a file.
    fn file(&self, path: &Path) -> io::Result<Vec<u8>>;
}

/// The configuration file that a program reads.
pub struct ConfigFile {
    pub path: PathBuf,
    /// False if an option or the environment names the file.
    pub is_default: bool,
}

impl ConfigFile {
    /// `option` is the path that the command line gives, if any.
    pub fn choose(option: Option<&Path>, sources: &dyn Sources) -> Self {
        match option.map(Path::to_owned).or_else(|| sources.env(CONF_ENV).map(PathBuf::from)) {
            Some(path) => Self { path, is_default: false },
            None => Self { path: DEFAULT_PATH.into(), is_default: true },
        }
    }
}

/// The source of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The line of the file with this number.
    Line(usize),
    Environment,
    CommandLine,
}

/// A line, variable or option that gives a key a value.
#[derive(Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The key's name, in lower case.
    pub key: &'static str,
    /// The value as it was written.
    pub text: String,
    pub origin: Origin,
    /// `FILE:LINE`, or the name of the variable or option.
    pub place: String,
}

impl Assignment {
    /// Returns an error or a warning about this value.
    pub fn problem(&self, message: &dyn Display) -> Problem {
        match self.origin {
            Origin::Line(_) => Problem::at(&self.place, format!("{}: {message}", self.key)),
            // The place already shows which setting is meant.
            Origin::Environment | Origin::CommandLine => Problem::at(&self.place, message.to_string()),
        }
    }

    fn parse<P: KeySet>(self) -> LoadEvent<P> {
        match P::parse(self.key, &self.text) {
            Some(Ok(setting)) => LoadEvent::Set(setting, self),
            Some(Err(error)) => LoadEvent::Error(self.problem(&error)),
            None => LoadEvent::OtherProgram(self),
        }
    }
}

/// The result of reading one line, variable or option for the program `P`.
#[derive(Debug, PartialEq, Eq)]
pub enum LoadEvent<P> {
    /// One of the program's keys has a valid value.
    Set(P, Assignment),
    /// A line has a key that only other programs read. Its value has not been parsed.
    OtherProgram(Assignment),
    /// No file was named, and [`DEFAULT_PATH`] does not exist.
    NoFile,
    /// A line was skipped.
    Warning(Problem),
    /// The program must not run with this configuration.
    Error(Problem),
}

/// Reads the lines of the file, and then the environment variables. It continues after an error.
pub fn load<P: Program>(file: &ConfigFile, sources: &dyn Sources) -> Vec<LoadEvent<P>> {
    let mut events = Vec::new();

    let file_name = file.path.display().to_string();
    match sources.file(&file.path) {
        Ok(content) => {
            for line in lines(&decode(&content)) {
                events.extend(read_line(&line, format!("{file_name}:{}", line.number)));
            }
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound && file.is_default => {
            events.push(LoadEvent::NoFile);
        }
        Err(error) => {
            let message = format!("cannot read the configuration file: {error}");
            events.push(LoadEvent::Error(Problem::at(file_name, message)));
        }
    }

    for key in KEYS {
        events.extend(read_variable(key, sources));
    }
    events
}

fn read_line<P: Program>(line: &Line<'_>, place: String) -> Option<LoadEvent<P>> {
    let (name, text) = match line.kind {
        LineKind::Pair { key, value } => (key, value),
        LineKind::Bare { key } => (key, ""),
        LineKind::NotText => {
            return skip(P::RULES.not_text, place, "this line", "is not valid UTF-8; save the file as UTF-8");
        }
    };
    let Some(key) = find(name) else {
        return Some(LoadEvent::Warning(Problem::at(place, unknown_key(name, P::RULES.suggestions))));
    };

    if text.is_empty() && !key.may_be_empty {
        let is_own = P::contains(key.name);
        let reaction = if is_own { P::RULES.own_key_without_value } else { P::RULES.other_key_without_value };
        return skip(reaction, place, &format!("`{name}`"), "has no value");
    }

    let origin = Origin::Line(line.number);
    Some(Assignment { key: key.name, text: text.to_owned(), origin, place }.parse())
}

/// Reports a line that is not used. `subject` and `defect` form a sentence.
fn skip<P>(reaction: Reaction, place: String, subject: &str, defect: &str) -> Option<LoadEvent<P>> {
    match reaction {
        Reaction::Ignore => None,
        Reaction::Warn => {
            Some(LoadEvent::Warning(Problem::at(place, format!("skipping {subject}, which {defect}"))))
        }
        Reaction::Reject => Some(LoadEvent::Error(Problem::at(place, format!("{subject} {defect}")))),
    }
}

fn read_variable<P: Program>(key: &Key, sources: &dyn Sources) -> Option<LoadEvent<P>> {
    let variable = key.env?;
    if !P::contains(key.name) {
        return None;
    }

    let Ok(text) = sources.env(variable)?.into_string() else {
        return Some(LoadEvent::Error(Problem::at(variable, "the value is not valid UTF-8")));
    };
    Some(Assignment { key: key.name, text, origin: Origin::Environment, place: variable.to_owned() }.parse())
}

/// Parses the argument of a command line option that sets `key`.
///
/// # Panics
/// Panics if `key` is not a key of the program.
pub fn read_option<P: Program>(key: &'static str, option: &str, text: &str) -> LoadEvent<P> {
    assert!(P::contains(key), "{option} sets the unknown key {key}");
    Assignment { key, text: text.to_owned(), origin: Origin::CommandLine, place: option.to_owned() }.parse()
}

/// Passes each value to `set` and each warning to `warn`, for a program that reports only its first error.
///
/// # Errors
/// Returns the first error of `events` or of `set`.
pub fn apply_until_error<P>(
    events: Vec<LoadEvent<P>>,
    set: &mut dyn FnMut(P, &Assignment) -> Result,
    warn: &mut dyn FnMut(Problem),
) -> Result<(), Problem> {
    for event in events {
        match event {
            LoadEvent::Set(setting, assignment) => {
                set(setting, &assignment).map_err(|error| assignment.problem(&error))?;
            }
            LoadEvent::OtherProgram(_) | LoadEvent::NoFile => {}
            LoadEvent::Warning(warning) => warn(warning),
            LoadEvent::Error(error) => return Err(error),
        }
    }
    Ok(())
}

/// Returns the unparsed values of all lines with the key `name`, or none if the file is not readable. It is for
/// a program that only wants a hint about the configuration of another one.
///
/// # Panics
/// Panics if there is no such key.
pub fn values_in_file(name: &str, file: &ConfigFile, sources: &dyn Sources) -> Vec<String> {
    assert!(find(name).is_some(), "{name} is not a key");
    let content = sources.file(&file.path).unwrap_or_default();

    let mut values = Vec::new();
    for line in lines(&decode(&content)) {
        if let LineKind::Pair { key, value } = line.kind
            && key.eq_ignore_ascii_case(name)
        {
            values.push(value.to_owned());
        }
    }
    values
}
