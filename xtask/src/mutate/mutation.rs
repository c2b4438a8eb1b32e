//! The format of the files in `tests/mutations`.
//!
//! ```text
//! One line that describes the bug.
//! # A comment, for example on a second guard that the mutation removes too.
//! sim hsm              the simulator that must detect the bug
//! lustre 2.17.57       the Lustre version with which it does (default: 2.15)
//! check OnlyCopyIsKept the check that must fail
//! file PATH            the file that the following edits change
//! <<<<
//! old text, which must occur exactly once
//! ====
//! new text
//! >>>>
//! ```
//!
//! If too few seeds detect the bug, one line names a unit test instead of `sim`, `lustre` and `check`. It has the
//! test's directory in `crates`, and its path: `test ha-core engine::tests::MODULE::NAME`.

use std::path::{Path, PathBuf};

use super::Sources;
use crate::sim::Simulator;
use crate::{Result, workspace};

pub struct Mutation {
    pub name: String,
    pub detector: Detector,
    pub sources: Sources,
}

/// What must fail with a mutation, and pass without it.
pub enum Detector {
    Seeds(Search),
    UnitTest(UnitTest),
}

/// One of a simulator's first seeds must violate `check`.
pub struct Search {
    pub simulator: &'static Simulator,
    pub lustre: Option<String>,
    pub check: String,
}

impl Search {
    /// Returns the arguments of `coordinatool-sim` that select the simulator and the Lustre version.
    pub fn arguments(&self) -> Vec<&str> {
        let mut arguments = vec![self.simulator.name];
        if let Some(version) = &self.lustre {
            arguments.extend(["--lustre", version]);
        }
        arguments
    }
}

pub struct UnitTest {
    /// The directory in `crates`.
    pub crate_name: String,
    pub path: String,
}

impl Mutation {
    pub fn load(path: &Path) -> Result<Self> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        Self::parse(&name, &workspace::read(path)?, |path| workspace::read(path))
    }

    fn parse(name: &str, text: &str, read_source: impl Fn(&Path) -> Result<String>) -> Result<Self> {
        // The first line is the description.
        let mut lines = text.lines().skip(1);
        let (mut simulator, mut lustre, mut check, mut test) = (None, None, None, None);
        let mut sources = Sources::new();
        let mut file = None;
        while let Some(line) = lines.next() {
            match line.split_once(' ').unwrap_or((line, "")) {
                ("sim", name) => simulator = Some(Simulator::named(name)?),
                ("lustre", version) => lustre = Some(version.to_owned()),
                ("check", name) => check = Some(name.to_owned()),
                ("test", words) => {
                    let (crate_name, path) =
                        words.split_once(' ').ok_or("`test` needs a crate and a path")?;
                    test = Some(UnitTest { crate_name: crate_name.to_owned(), path: path.to_owned() });
                }
                ("file", path) => file = Some(PathBuf::from(path)),
                ("<<<<", "") => {
                    let path = file.clone().ok_or("an edit comes before the first `file` line")?;
                    let old = text_until(&mut lines, "====")?;
                    let new = text_until(&mut lines, ">>>>")?;
                    let source = sources.remove(&path).map_or_else(|| read_source(&path), Ok)?;
                    let count = source.matches(&old).count();
                    if count != 1 {
                        return Err(format!("the old text occurs {count} times in {}", path.display()).into());
                    }
                    sources.insert(path, source.replace(&old, &new));
                }
                ("", "") | ("#", _) => {}
                _ => return Err(format!("unexpected line `{line}`").into()),
            }
        }

        if sources.is_empty() {
            return Err("a mutation needs at least one edit".into());
        }
        let detector = match (simulator, check, test) {
            (Some(simulator), Some(check), None) => Detector::Seeds(Search { simulator, lustre, check }),
            (None, None, Some(test)) => Detector::UnitTest(test),
            _ => return Err("a mutation needs either the lines `sim` and `check`, or the line `test`".into()),
        };
        Ok(Self { name: name.to_owned(), detector, sources })
    }
}

fn text_until<'a>(lines: &mut impl Iterator<Item = &'a str>, marker: &str) -> Result<String> {
    let mut text = Vec::new();
    for line in lines {
        if line == marker {
            return Ok(text.join("\n"));
        }
        text.push(line);
    }
    Err(format!("an edit lacks its `{marker}` line").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const EDIT: &str = "<<<<\none\n====\n>>>>\n";

    fn parse(edits: &str) -> Result<Mutation> {
        parse_with("# A comment.\nsim hsm\ncheck OnlyCopyIsKept", edits)
    }

    fn parse_with(detector: &str, edits: &str) -> Result<Mutation> {
        let text = format!("A bug.\n{detector}\nfile a.rs\n{edits}");
        Mutation::parse("bug", &text, |_| Ok("one\ntwo two\nthree\n".to_owned()))
    }

    #[test]
    fn edits_of_one_file_accumulate() {
        let mutation = parse("<<<<\none\n====\n1\n>>>>\n<<<<\nthree\n====\n>>>>\n").unwrap();
        assert_eq!(mutation.sources[Path::new("a.rs")], "1\ntwo two\n\n");
    }

    #[test]
    fn a_mutation_names_either_a_check_or_a_test() {
        let Detector::Seeds(search) = parse(EDIT).unwrap().detector else { panic!("no search") };
        assert_eq!((search.arguments(), search.check.as_str()), (vec!["hsm"], "OnlyCopyIsKept"));

        let detector = parse_with("test archive a::b", EDIT).unwrap().detector;
        assert!(
            matches!(detector, Detector::UnitTest(test) if test.crate_name == "archive" && test.path == "a::b")
        );

        for detector in
            ["", "sim hsm", "check A", "sim other\ncheck A", "sim hsm\ncheck A\ntest archive a", "test a"]
        {
            assert!(parse_with(detector, EDIT).is_err(), "{detector}");
        }
    }

    #[test]
    fn missing_ambiguous_and_incomplete_edits_are_rejected() {
        for edits in ["<<<<\nfour\n====\n>>>>\n", "<<<<\ntwo\n====\n>>>>\n", "<<<<\none\n====\n", ""] {
            assert!(parse(edits).is_err(), "{edits}");
        }
    }
}
