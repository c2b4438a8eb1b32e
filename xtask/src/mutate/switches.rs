//! Puts all mutations into one build.
//!
//! A function gets one copy of its body for each mutation that changes it. An environment variable selects the copy at
//! run time. The sources are not parsed: this relies on rustfmt's layout.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Sources;
use super::mutation::Mutation;
use crate::process::command;
use crate::{Result, workspace};

/// The environment variable that holds the name of the active mutation.
const VARIABLE: &str = "COORDINATOOL_MUTATION";

/// Creates a command that runs a program of the mutated build, with one mutation or with none.
pub fn command_with(program: &Path, mutation: Option<&str>) -> Command {
    let mut command = command(program);
    command.env(VARIABLE, mutation.unwrap_or_default());
    command
}

/// Source files, split by [`split`], with the switches that have been added so far.
#[derive(Default)]
pub struct Switches(BTreeMap<PathBuf, Vec<String>>);

impl Switches {
    /// Adds a mutation. Fails if it changes anything but the bodies of functions.
    pub fn add(&mut self, mutation: &Mutation) -> Result {
        for (path, mutated) in &mutation.sources {
            let original = split(&workspace::read(path)?);
            let bodies = changed_bodies(&original, split(mutated))
                .ok_or("a mutation can change only the bodies of functions that are not `const`")?;

            let pieces = self.0.entry(path.clone()).or_insert(original);
            for (index, body) in bodies {
                pieces[index] = if returns_iterator(&pieces[index - 1]) {
                    switch(&mutation.name, &with_one_type(&body), &with_one_type(&pieces[index]))
                } else {
                    switch(&mutation.name, &body, &pieces[index])
                };
            }
        }
        Ok(())
    }

    pub fn into_sources(self) -> Sources {
        self.0.into_iter().map(|(path, pieces)| (path, pieces.concat())).collect()
    }
}

/// Returns a function body that selects one of two bodies at run time. The code is self-contained, so it
/// works in any crate.
fn switch(name: &str, mutated_body: &str, other_body: &str) -> String {
    format!(
        "static MUTATED: ::std::sync::LazyLock<bool> =\n\
         ::std::sync::LazyLock::new(|| ::std::env::var({VARIABLE:?}).is_ok_and(|name| name == {name:?}));\n\
         if *MUTATED {{\n{mutated_body}}} else {{\n{other_body}}}\n"
    )
}

/// Returns whether the signature at the end of `text` returns `impl Iterator`.
fn returns_iterator(text: &str) -> bool {
    text.rsplit_once("fn ").is_some_and(|(_, signature)| signature.contains("-> impl Iterator"))
}

/// Rewrites a body that returns an iterator, because both sides of a switch must have the same type.
fn with_one_type(body: &str) -> String {
    format!("::std::iter::Iterator::collect::<Vec<_>>({{\n{body}}}).into_iter()\n")
}

/// Returns the index and the new text of each changed body, or `None` if anything else has changed.
fn changed_bodies(original: &[String], mutated: Vec<String>) -> Option<Vec<(usize, String)>> {
    if original.len() != mutated.len() {
        return None;
    }
    let changed = mutated.into_iter().enumerate().filter(|(index, piece)| *piece != original[*index]);
    changed.map(|(index, piece)| (index % 2 == 1).then_some((index, piece))).collect()
}

/// Splits a source file. The pieces with an odd index are the bodies of functions that can hold a switch.
///
/// A `const fn` cannot read the variable, and two copies of a body that returns `impl Trait` can differ in type.
/// Only for iterators, [`with_one_type`] solves that.
fn split(source: &str) -> Vec<String> {
    let mut pieces = Vec::new();
    let mut outside = String::new();
    let mut lines = source.split_inclusive('\n').peekable();
    while let Some(line) = lines.next() {
        outside.push_str(line);
        if !starts_function(line) {
            continue;
        }
        let mut signature = line.to_owned();
        while !signature.trim_end().ends_with(['{', '}', ';'])
            && let Some(line) = lines.next()
        {
            signature.push_str(line);
            outside.push_str(line);
        }
        let returns_impl = signature.split_once("->").is_some_and(|(_, result)| result.contains("impl "));
        if !signature.ends_with("{\n") || (returns_impl && !returns_iterator(&signature)) {
            continue;
        }
        let indentation = &line[..line.len() - line.trim_start().len()];
        let closing_line = format!("{indentation}}}\n");
        let body = std::iter::from_fn(|| lines.next_if(|line| *line != closing_line)).collect();
        pieces.extend([std::mem::take(&mut outside), body]);
    }
    pieces.push(outside);
    pieces
}

fn starts_function(line: &str) -> bool {
    let line = line.trim_start();
    let without_visibility = match line.strip_prefix("pub(") {
        Some(rest) => rest.split_once(") ").map_or(rest, |(_, rest)| rest),
        None => line.strip_prefix("pub ").unwrap_or(line),
    };
    without_visibility.starts_with("fn ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "\
const LIMIT: u32 = 1;
impl Counter {
    pub(in crate::a) fn add(
        &self,
    ) -> u32 {
        if true {
            2
        }
    }
    const fn constant() -> u32 {
        3
    }
    fn items() -> impl Iterator<Item = u32> {
        4..
    }
    fn text() -> impl Display {
        5
    }
    fn empty() {}
}
";

    fn changes(old: &str, new: &str) -> Option<Vec<(usize, String)>> {
        changed_bodies(&split(SOURCE), split(&SOURCE.replace(old, new)))
    }

    #[test]
    fn splitting_loses_no_text() {
        assert_eq!(split(SOURCE).concat(), SOURCE);
    }

    #[test]
    fn a_change_inside_a_body_is_switched() {
        let body = "        if false {\n            2\n        }\n";
        assert_eq!(changes("true", "false"), Some(vec![(1, body.to_owned())]));
        assert_eq!(changes("4..", "0.."), Some(vec![(3, "        0..\n".to_owned())]));
    }

    #[test]
    fn other_changes_cannot_be_switched() {
        for (old, new) in [("= 1", "= 0"), ("&self", "self"), ("  3", "  0"), ("  5", "  0")] {
            assert_eq!(changes(old, new), None, "{old}");
        }
    }
}
