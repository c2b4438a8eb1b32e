//! Links between pages, and the paths that they name.

use std::fmt::Write as _;
use std::path::{Component, Path, PathBuf};

use super::page::{Page, root};

/// Where the links of a line lead.
fn targets(line: &str) -> impl Iterator<Item = &str> {
    line.match_indices("](").filter_map(|(at, _)| Some(line[at + 2..].split_once(')')?.0))
}

/// `docs/../README.md` is `README.md`.
fn plain(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in path.components() {
        if part == Component::ParentDir {
            plain.pop();
        } else {
            plain.push(part);
        }
    }
    plain
}

#[test]
fn links_lead_somewhere() {
    let pages = Page::all();
    let mut wrong = String::new();
    let mut links = 0;
    for page in &pages {
        for (number, line) in page.prose() {
            for target in targets(&line).filter(|target| !target.contains("://")) {
                links += 1;
                let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
                let file = match path {
                    "" => page.name.clone(),
                    _ => plain(&page.name.parent().unwrap().join(path)),
                };
                let known = |other: &&Page| other.name == file;
                let found = match (pages.iter().find(known), anchor) {
                    (_, "") => root().join(&file).exists(),
                    (Some(other), _) => other.anchors().iter().any(|known| known == anchor),
                    (None, _) => false,
                };
                if !found {
                    let _ = writeln!(wrong, "{}: {target} leads nowhere", page.at(number));
                }
            }
        }
    }
    assert!(links > 50, "only {links} links");
    assert!(wrong.is_empty(), "{wrong}");
}

/// Each page of `docs` stands in the README's table.
#[test]
fn every_page_can_be_found() {
    let readme = Page::read("README.md").prose().into_iter().map(|(_, line)| line).collect::<String>();
    for page in Page::all().iter().filter(|page| page.name.starts_with("docs")) {
        assert!(readme.contains(&format!("({})", page.name.display())), "{}", page.name.display());
    }
}
