//! Keeps the guides short enough to be read.

use super::page::Page;

const MAX_WORDS: usize = 45_000;
/// Readers look things up in these places, and need not read them to run a site.
const NOT_GUIDES: [&str; 3] = ["docs/internals", "docs/reference", "docs/status.md"];

#[test]
fn the_guides_stay_short() {
    let mut guides = Page::all();
    guides.retain(|page| page.name.starts_with("docs"));
    guides.retain(|page| !NOT_GUIDES.iter().any(|place| page.name.starts_with(place)));

    let words: usize = guides.iter().map(|page| page.text().split_whitespace().count()).sum();
    assert!(words > 10_000, "found only {words} words");
    assert!(
        words < MAX_WORDS,
        "the guides have {words} words; move proofs to docs/internals, and keys to the man pages"
    );
}
