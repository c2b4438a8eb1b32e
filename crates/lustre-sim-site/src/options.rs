//! Parses options like `getopt_long`. Their order is preserved because it determines the order of a target's
//! parameters.

use crate::exit::{EINVAL, Exit, Result};

/// A parsed command line.
#[derive(Debug, Default)]
pub struct Options {
    /// The options given, each as its primary name and its value.
    pub given: Vec<(&'static str, String)>,
    pub operands: Vec<String>,
}

impl Options {
    /// Parses `arguments`. `known` has the form `"dryrun|n index|i="`: the names of each option, followed by
    /// `=` if it takes a value.
    pub fn parse(program: &str, known: &'static str, arguments: &[String]) -> Result<Self> {
        let find = |name: &str| {
            let mut all = known.split_whitespace().map(|one| (one.trim_end_matches('='), one.ends_with('=')));
            let found = all.find(|(names, _)| names.split('|').any(|one| one == name));
            let found = found.map(|(names, has_value)| (names.split('|').next().unwrap_or(names), has_value));
            found.ok_or_else(|| {
                Exit::new(
                    EINVAL,
                    format!(
                        "{program}: unrecognized option '{}{name}'",
                        if name.len() > 1 { "--" } else { "-" }
                    ),
                )
            })
        };
        let mut options = Self::default();
        let mut rest = arguments.iter().cloned();
        while let Some(argument) = rest.next() {
            let mut value = |attached: Option<&str>| {
                let missing =
                    || Exit::new(EINVAL, format!("{program}: option '{argument}' requires an argument"));
                attached.map(str::to_owned).or_else(|| rest.next()).ok_or_else(missing)
            };
            if argument == "--" {
                options.operands.extend(rest.by_ref());
            } else if let Some(long) = argument.strip_prefix("--") {
                let (name, attached) = long.split_once('=').map_or((long, None), |(a, b)| (a, Some(b)));
                let (name, has_value) = find(name)?;
                options.given.push((name, if has_value { value(attached)? } else { String::new() }));
            } else if let Some(mut letters) = argument.strip_prefix('-').filter(|rest| !rest.is_empty()) {
                while let Some(letter) = letters.chars().next() {
                    letters = &letters[letter.len_utf8()..];
                    let (name, has_value) = find(&letter.to_string())?;
                    let attached =
                        has_value.then(|| std::mem::take(&mut letters)).filter(|it| !it.is_empty());
                    options.given.push((name, if has_value { value(attached)? } else { String::new() }));
                }
            } else {
                options.operands.push(argument);
            }
        }
        Ok(options)
    }

    pub fn has(&self, name: &str) -> bool {
        self.value(name).is_some()
    }

    /// Returns the value of the last occurrence of an option.
    pub fn value(&self, name: &str) -> Option<&str> {
        self.given.iter().rev().find(|(given, _)| *given == name).map(|(_, value)| value.as_str())
    }
}
