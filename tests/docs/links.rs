//! Checks the links between pages, and the references to pages in the rest of the repository.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use super::page::{Page, root};

const INDEX: &str = "docs/README.md";

/// Returns the targets of the links in `line`, except for links to other sites.
fn local_targets(line: &str) -> impl Iterator<Item = &str> {
    let targets = line.match_indices("](").filter_map(|(at, _)| Some(line[at + 2..].split_once(')')?.0));
    targets.filter(|target| !target.contains("://"))
}

/// Returns the file that a link on `page` points to, relative to the repository's root, and the link's anchor.
fn resolve<'link>(page: &Page, target: &'link str) -> (PathBuf, &'link str) {
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    if path.is_empty() {
        return (page.name.clone(), anchor);
    }
    let mut file = PathBuf::new();
    for component in page.name.parent().unwrap().join(path).components() {
        if component == Component::ParentDir {
            file.pop();
        } else {
            file.push(component);
        }
    }
    (file, anchor)
}

#[test]
fn links_resolve() {
    let pages = Page::all();
    let mut problems = String::new();
    let mut link_count = 0;
    for page in &pages {
        for (number, line) in page.prose() {
            for target in local_targets(&line) {
                link_count += 1;
                let (file, anchor) = resolve(page, target);
                let exists = match (pages.iter().find(|other| other.name == file), anchor) {
                    (_, "") => root().join(&file).exists(),
                    (Some(other), _) => other.anchors().iter().any(|known| known == anchor),
                    (None, _) => false,
                };
                if !exists {
                    writeln!(problems, "{}: broken link to {target}", page.location(number)).unwrap();
                }
            }
        }
    }
    assert!(link_count > 50, "found only {link_count} links");
    assert!(problems.is_empty(), "{problems}");
}

#[test]
fn the_index_links_to_every_page() {
    let index = Page::read(INDEX);
    let mut linked = BTreeSet::from([index.name.clone()]);
    for (_, line) in index.prose() {
        linked.extend(local_targets(&line).map(|target| resolve(&index, target).0));
    }
    let names = Page::all().into_iter().map(|page| page.name);
    let missing: Vec<PathBuf> =
        names.filter(|name| name.starts_with("docs") && !linked.contains(name)).collect();
    assert!(missing.is_empty(), "{INDEX} has no link to {missing:?}");
}

/// Returns the paths in `line` that start with `docs/` and end with `.md`.
fn page_paths(line: &str) -> impl Iterator<Item = &str> {
    line.match_indices("docs/").filter_map(|(at, _)| {
        let path = line[at..].split(|c: char| !c.is_ascii_alphanumeric() && !"/._-".contains(c)).next()?;
        let path = path.trim_end_matches('.');
        Path::new(path).extension().is_some_and(|extension| extension == "md").then_some(path)
    })
}

#[test]
fn pages_named_in_tracked_files_exist() {
    let output = Command::new("git").args(["ls-files", "-z"]).current_dir(root()).output().unwrap();
    assert!(output.status.success(), "git ls-files failed: {}", String::from_utf8_lossy(&output.stderr));
    let listing = String::from_utf8(output.stdout).unwrap();
    // The changelog and recorded test data describe earlier releases, whose pages had other paths.
    let files = listing
        .split_terminator('\0')
        .filter(|file| *file != "CHANGELOG.md" && !file.starts_with("tests/data/"));
    let mut problems = String::new();
    let mut reference_count = 0;
    for file in files {
        // Skip binary files, and files whose deletion is not committed yet.
        let Ok(text) = fs::read_to_string(root().join(file)) else { continue };
        // Man pages escape their dashes.
        for (number, line) in (1..).zip(text.replace("\\-", "-").lines()) {
            for path in page_paths(line) {
                reference_count += 1;
                if !root().join(path).exists() {
                    writeln!(problems, "{file}:{number}: {path} does not exist").unwrap();
                }
            }
        }
    }
    assert!(reference_count > 20, "found only {reference_count} references to pages");
    assert!(problems.is_empty(), "{problems}");
}
