//! Converts the HSM and purge policies of robinhood 3 into a policy file.
//!
//! A policy is converted completely or not at all, because dropping a part such as an `ignore` would widen
//! it. Comments cite the sources of robinhood 3.2.0.

mod actions;
mod classes;
mod criteria;
mod lexer;
mod parser;
mod policy;
mod purge;
mod site;
#[cfg(test)]
mod tests;
mod tree;
mod triggers;
mod values;
mod yaml;

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use coordinatool_base::text::one_line;

use self::site::Site;
use self::tree::{Block, Item, Place};
use crate::config::{self, Accounts, MAX_RULES};

/// The configuration blocks that other parts of the import handle, or that do not affect which files a policy
/// takes.
const OTHER_BLOCKS: &[&str] = &[
    "General",
    "ChangeLog",
    "FS_Scan",
    "FileClass",
    "Filesets",
    "define_policy",
    "Log",
    "ListManager",
    "EntryProcessor",
    "db_update_params",
    "db_update_policy",
];

/// Supplies the files and environment variables that a configuration refers to.
pub trait Sources {
    /// The text of an error must name the file.
    fn read(&self, path: &Path) -> io::Result<String>;
    fn variable(&self, name: &str) -> Option<String>;
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Import {
    /// A valid policy file.
    pub yaml: String,
    /// The names of the policies in [`Self::yaml`].
    pub converted: Vec<String>,
    pub failed: Vec<Failure>,
    /// Differences in behavior that the administrator should review.
    pub notes: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the policy {policy} was not converted: {cause}")]
pub struct Failure {
    pub policy: String,
    pub cause: Error,
}

/// Why a configuration or one of its policies cannot be converted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// The file and the line. `None` if the main file cannot be read.
    place: Option<(PathBuf, usize)>,
    message: String,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.place {
            Some((file, line)) => {
                f.write_str(&one_line(&format!("{}:{line}: {}", file.display(), self.message)))
            }
            None => f.write_str(&one_line(&self.message)),
        }
    }
}

impl std::error::Error for Error {}

type Result<T> = std::result::Result<T, Error>;
type Notes = BTreeSet<String>;

/// Converts the configuration at `path`, and writes no file. A policy that cannot be converted is listed in
/// `failed`, and one without rules is omitted. Fails as a whole if the syntax is wrong, if there are more
/// than `MAX_RULES` policies, or if a setting that concerns all policies cannot be converted.
pub fn import(path: &Path, sources: &dyn Sources, accounts: &dyn Accounts) -> Result<Import> {
    let file = parser::parse(path, sources)?;
    let site = Site::read(&file, accounts)?;

    // The new file starts with the global settings. Our own parser checks it after each addition.
    let mut notes = Vec::new();
    let yaml = site.settings(&mut notes)?;
    let mut import = Import { yaml, notes, ..Import::default() };
    let mut warnings = validate(&import.yaml, accounts, &file.place)?;

    if let Some(first_over_limit) = file.all("define_policy").nth(MAX_RULES) {
        return Err(first_over_limit.place.error(format!("more than {MAX_RULES} policies are defined")));
    }

    // If a policy cannot be converted, continue with the next one. After each converted policy, the whole new
    // file is validated again, so the new warnings replace the earlier ones.
    for definition in file.all("define_policy") {
        let name = definition.id()?.to_owned();
        match import.add_policy(definition, &site) {
            Ok(Some(new_warnings)) => {
                warnings = new_warnings;
                import.converted.push(name);
            }
            // The policy is defined, but has no rules.
            Ok(None) => {}
            Err(cause) => import.failed.push(Failure { policy: name, cause }),
        }
    }

    import.report_unconverted_blocks(&file);
    import.notes.extend(warnings);
    Ok(import)
}

impl Import {
    /// Returns the warnings about the extended file, or `None` if the policy has no rules.
    fn add_policy(&mut self, definition: &Item, site: &Site<'_>) -> Result<Option<Vec<String>>> {
        let mut notes = Notes::new();
        let Some(rules) = policy::convert(definition, site, &mut notes, &mut self.failed)? else {
            return Ok(None);
        };
        let heading = if self.converted.is_empty() { "\nrules:" } else { "" };
        let yaml = format!("{}{heading}{rules}", self.yaml);
        let warnings = validate(&yaml, site.accounts, &definition.place)?;
        let name = definition.id()?;
        self.notes.extend(notes.iter().map(|note| one_line(&format!("{name}: {note}"))));
        self.yaml = yaml;
        Ok(Some(warnings))
    }

    fn report_unconverted_blocks(&mut self, file: &Block) {
        let policies = policy::names(file);
        let is_read = |item: &Item| item.is_any(OTHER_BLOCKS) || policy::owner(item, &policies).is_some();
        for item in file.items.iter().filter(|item| !is_read(item)) {
            match item.name.to_ascii_lowercase().rsplit_once('_') {
                Some((policy, "rules" | "policies" | "policy")) => self.failed.push(Failure {
                    policy: policy.to_owned(),
                    cause: item.place.error("it has no `define_policy`; is an `%include` missing?"),
                }),
                _ => self.notes.push(format!("the block `{}` has no equivalent and was skipped", item.name)),
            }
        }
    }
}

/// Returns the warnings of the policy file's parser, or reports its errors at `place`.
fn validate(yaml: &str, accounts: &dyn Accounts, place: &Place) -> Result<Vec<String>> {
    match config::parse(yaml, accounts) {
        Ok(parsed) => Ok(messages_of(parsed.warnings)),
        Err(errors) => {
            Err(place.error(format!("the result would be invalid: {}", messages_of(errors).join("; "))))
        }
    }
}

fn messages_of(problems: Vec<config::Problem>) -> Vec<String> {
    problems.into_iter().map(|problem| problem.message).collect()
}
