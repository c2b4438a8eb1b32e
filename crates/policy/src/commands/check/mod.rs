//! `ctool policy check`.

mod access_times;
mod file_system;
mod lctl;
mod mdt_parameters;

use std::path::Path;

use coordinatool_cli_common::console::{print_error, say};
use coordinatool_cli_common::policy::PolicyFileOptions;
use coordinatool_cli_common::text::{count, shown};
use coordinatool_policy_core::config::{self, Parsed, Problem};
use coordinatool_policy_core::policy::Rule;
use serde_json::{Value, json};

use super::output::print_json;
use super::site::policy_path;
use super::{Exit, Result};
use crate::setup::{self, SystemAccounts};

/// The results of checking one policy file.
#[derive(Default)]
struct Findings<'a> {
    text: &'a str,
    errors: Vec<Problem>,
    warnings: Vec<Problem>,
    /// What could not be checked on this host, and how to check it.
    unchecked: Vec<String>,
}

impl Findings<'_> {
    /// Reports an error at the first line that contains `near`.
    fn error(&mut self, near: &str, message: String) {
        self.errors.push(self.problem(near, message));
    }

    fn warning(&mut self, near: &str, message: String) {
        self.warnings.push(self.problem(near, message));
    }

    fn problem(&self, near: &str, message: String) -> Problem {
        let position =
            self.text.lines().position(|line| !line.trim_start().starts_with('#') && line.contains(near));
        Problem { line: position.unwrap_or(0) + 1, message }
    }
}

pub(super) fn run(options: &PolicyFileOptions) -> Result<Exit> {
    let path = policy_path(options.file.as_deref().or(options.common.policy.as_deref()));
    let text = setup::read_text(&path).map_err(|error| Exit::InvalidPolicy.because(error))?;

    let mut findings = Findings { text: &text, ..Findings::default() };
    let mut rules = Vec::new();
    match config::parse(&text, &SystemAccounts) {
        Err(errors) => findings.errors = errors,
        Ok(Parsed { config, warnings }) => {
            findings.warnings = warnings;
            file_system::check(&config, options.file.is_some(), &mut findings);
            rules = config.policy.rules;
        }
    }

    if options.common.json {
        print_as_json(&findings, &rules);
    } else {
        print_as_text(&findings, &rules, &path);
    }
    Ok(if findings.errors.is_empty() { Exit::Success } else { Exit::InvalidPolicy })
}

fn print_as_json(findings: &Findings<'_>, rules: &[Rule]) {
    let names: Vec<_> = rules.iter().map(|rule| &rule.name).collect();
    print_json(&json!({
        "valid": findings.errors.is_empty(),
        "rules": names,
        "errors": to_json(&findings.errors),
        "warnings": to_json(&findings.warnings),
        "unchecked": findings.unchecked,
    }));
}

fn print_as_text(findings: &Findings<'_>, rules: &[Rule], path: &Path) {
    print_problems(path, "error", &findings.errors);
    print_problems(path, "warning", &findings.warnings);
    for note in &findings.unchecked {
        print_error(&format!("not checked: {note}"));
    }

    if findings.errors.is_empty() {
        say(&format!("{} is valid: {}", shown(path), count(rules.len() as u64, "rule")));
    }
}

fn print_problems(path: &Path, severity: &str, problems: &[Problem]) {
    for Problem { line, message } in problems {
        print_error(&format!("{}:{line}: {severity}: {message}", shown(path)));
    }
}

fn to_json(problems: &[Problem]) -> Value {
    problems.iter().map(|Problem { line, message }| json!({ "line": line, "message": message })).collect()
}
