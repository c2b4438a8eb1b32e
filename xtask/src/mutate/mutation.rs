//! The format of the files in `tests/mutations`.
//!
//! ```text
//! One line that describes the bug.
//! sim hsm        the simulator that must detect it: ha (default), hsm, failover, jobs, policy or archive
//! lustre 2.17.57 the Lustre version with which the simulator detects it (default: 2.15)
//! seeds 1000     how many seeds that may take
//! try 17         a seed that is known to detect it (default: 1)
//! file PATH      the file that the following edits change
//! <<<<
//! old text, which must occur exactly once
//! ====
//! new text
//! >>>>
//! ```

use std::path::{Path, PathBuf};

use super::Sources;
use crate::{Result, workspace};

pub struct Mutation {
    pub name: String,
    pub description: String,
    pub simulator: String,
    pub lustre: Option<String>,
    pub max_seeds: u64,
    pub known_seed: u64,
    pub sources: Sources,
}

impl Mutation {
    pub fn load(path: &Path) -> Result<Self> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        Self::parse(&name, &workspace::read(path)?, |path| workspace::read(path))
    }

    fn parse(name: &str, text: &str, read_source: impl Fn(&Path) -> Result<String>) -> Result<Self> {
        let mut lines = text.lines();
        let mut mutation = Self {
            name: name.to_owned(),
            description: lines.next().unwrap_or_default().to_owned(),
            simulator: "ha".to_owned(),
            lustre: None,
            max_seeds: 0,
            known_seed: 1,
            sources: Sources::new(),
        };
        let mut file = None;
        while let Some(line) = lines.next() {
            match line.split_once(' ').unwrap_or((line, "")) {
                ("sim", simulator) => mutation.simulator = simulator.to_owned(),
                ("lustre", version) => mutation.lustre = Some(version.to_owned()),
                ("seeds", count) => mutation.max_seeds = count.parse()?,
                ("try", seed) => mutation.known_seed = seed.parse()?,
                ("file", path) => file = Some(PathBuf::from(path)),
                ("<<<<", "") => {
                    let path = file.clone().ok_or("an edit comes before the first `file` line")?;
                    let old = text_until(&mut lines, "====")?;
                    let new = text_until(&mut lines, ">>>>")?;
                    let source = mutation.sources.remove(&path).map_or_else(|| read_source(&path), Ok)?;
                    let count = source.matches(&old).count();
                    if count != 1 {
                        return Err(format!("the old text occurs {count} times in {}", path.display()).into());
                    }
                    mutation.sources.insert(path, source.replace(&old, &new));
                }
                ("", "") => {}
                _ => return Err(format!("unexpected line `{line}`").into()),
            }
        }
        if mutation.max_seeds == 0 || mutation.sources.is_empty() {
            return Err("a mutation needs a `seeds` line and at least one edit".into());
        }
        Ok(mutation)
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

    fn parse(edits: &str) -> Result<Mutation> {
        let text = format!("A bug.\nsim hsm\nseeds 20\ntry 7\nfile a.rs\n{edits}");
        Mutation::parse("bug", &text, |_| Ok("one\ntwo two\nthree\n".to_owned()))
    }

    #[test]
    fn edits_of_one_file_accumulate() {
        let mutation = parse("<<<<\none\n====\n1\n>>>>\n<<<<\nthree\n====\n>>>>\n").unwrap();
        assert_eq!(mutation.sources[Path::new("a.rs")], "1\ntwo two\n\n");
        assert_eq!((mutation.simulator.as_str(), mutation.max_seeds, mutation.known_seed), ("hsm", 20, 7));
    }

    #[test]
    fn missing_ambiguous_and_incomplete_edits_are_rejected() {
        for edits in ["<<<<\nfour\n====\n>>>>\n", "<<<<\ntwo\n====\n>>>>\n", "<<<<\none\n====\n", ""] {
            assert!(parse(edits).is_err(), "{edits}");
        }
    }
}
