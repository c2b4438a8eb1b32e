//! `cargo xtask mutate`: puts deliberate bugs into a copy of the sources. Each must be detected by the check or the
//! test that it names. A control run shows that the same build passes without the bug.

mod detectors;
mod mutation;
mod seeds;
mod switches;
mod tree;
mod unit_tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use self::detectors::DetectorSources;
use self::mutation::{Detector, Mutation};
use self::switches::Switches;
use self::tree::Tree;
use crate::args::Args;
use crate::{Result, workspace};

const DIRECTORY: &str = "tests/mutations";

/// The new content of changed source files.
type Sources = BTreeMap<PathBuf, String>;

pub fn run(mut args: Args) -> Result {
    let check_only = args.flag("--check");
    let (mutations, switches) = load(&args.positional()?)?;
    if check_only {
        println!("{} mutations apply to the current sources", mutations.len());
        return Ok(());
    }

    let mut searches = Vec::new();
    let mut tests = Vec::new();
    for Mutation { name, detector, .. } in &mutations {
        match detector {
            Detector::Seeds(search) => searches.push((name.as_str(), search)),
            Detector::UnitTest(test) => tests.push((name.as_str(), test)),
        }
    }

    let tree = Tree::create(&switches.into_sources())?;
    let mut problems = unit_tests::run(&tree, &tests)?;
    problems.extend(seeds::run(&tree, &searches)?);
    if !problems.is_empty() {
        return Err(problems.join("\n").into());
    }
    println!("all {} mutations were detected, and all control runs passed", mutations.len());
    Ok(())
}

/// Loads the selected mutations, and reports all that no longer apply.
fn load(patterns: &[String]) -> Result<(Vec<Mutation>, Switches)> {
    let matches = |pattern: &str, path: &Path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        pattern.strip_suffix('*').map_or(name == pattern, |prefix| name.starts_with(prefix))
    };
    let paths = workspace::files_below(Path::new(DIRECTORY))?;
    if let Some(pattern) = patterns.iter().find(|pattern| !paths.iter().any(|path| matches(pattern, path))) {
        return Err(format!("{DIRECTORY} has no mutation `{pattern}`").into());
    }

    // The build has the switches of all mutations, so that another selection compiles nothing again.
    let mut switches = Switches::default();
    let mut detectors = DetectorSources::default();
    let mut selected = Vec::new();
    let mut errors = Vec::new();
    for path in paths {
        let is_selected = patterns.is_empty() || patterns.iter().any(|pattern| matches(pattern, &path));
        let loaded = Mutation::load(&path).and_then(|mutation| {
            detectors.check_exists(&mutation.detector)?;
            switches.add(&mutation)?;
            Ok(mutation)
        });
        match loaded {
            Ok(mutation) if is_selected => selected.push(mutation),
            Ok(_) => {}
            Err(error) => errors.push(format!("{}: {error}", path.display())),
        }
    }
    if !errors.is_empty() {
        return Err(format!("mutations do not apply:\n  {}", errors.join("\n  ")).into());
    }
    Ok((selected, switches))
}
