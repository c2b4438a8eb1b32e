//! A page as its reader has it: headings, text and blocks, each with its line.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The top of the repository.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// A page in Markdown.
#[derive(Debug)]
pub struct Page {
    /// Its path in the repository.
    pub name: PathBuf,
    text: String,
}

/// What stands between two fences.
#[derive(Debug, PartialEq, Eq)]
pub struct Block<'page> {
    /// The line of the first fence, from 1.
    pub line: usize,
    /// What stands behind that fence.
    pub kind: &'page str,
    /// Its lines, without the indentation of the fence.
    pub lines: Vec<&'page str>,
    /// Whether only blank lines are between it and the block before.
    pub follows: bool,
}

impl Page {
    /// Reads one.
    pub fn read(name: impl Into<PathBuf>) -> Self {
        let name = name.into();
        let text = fs::read_to_string(root().join(&name)).unwrap();
        Self { name, text }
    }

    /// All pages: those on top, and those of `docs`.
    pub fn all() -> Vec<Self> {
        let mut names = vec![PathBuf::from("README.md"), PathBuf::from("CHANGELOG.md")];
        let docs = fs::read_dir(root().join("docs")).unwrap();
        let docs = docs.map(|entry| Path::new("docs").join(entry.unwrap().file_name()));
        names.extend(docs.filter(|name| name.extension().is_some_and(|extension| extension == "md")));
        names.sort();
        names.into_iter().map(Self::read).collect()
    }

    /// Where something is, for a message.
    pub fn at(&self, line: usize) -> String {
        format!("{}:{line}", self.name.display())
    }

    /// All lines, as they stand there.
    pub fn lines(&self) -> impl Iterator<Item = &str> {
        self.text.lines()
    }

    /// Its lines outside of blocks, with their numbers, and the blocks.
    fn parts(&self) -> (Vec<(usize, &str)>, Vec<Block<'_>>) {
        let mut prose = Vec::new();
        let mut blocks = Vec::<Block<'_>>::new();
        // The block that is open, with the indentation of its fence.
        let mut open: Option<(usize, Block<'_>)> = None;
        let mut follows = false;
        for (line, text) in (1..).zip(self.text.lines()) {
            let bare = text.trim_start();
            match (&mut open, bare.strip_prefix("```")) {
                (None, Some(kind)) => {
                    let block = Block { line, kind: kind.trim(), lines: Vec::new(), follows };
                    open = Some((text.len() - bare.len(), block));
                }
                (Some(_), Some("")) => {
                    blocks.extend(open.take().map(|(_, block)| block));
                    follows = true;
                }
                (Some((indent, block)), _) => block.lines.push(text.get(*indent..).unwrap_or("")),
                (None, None) => {
                    follows &= bare.is_empty();
                    prose.push((line, text));
                }
            }
        }
        assert!(open.is_none(), "{}: a block has no end", self.name.display());
        (prose, blocks)
    }

    /// Its blocks.
    pub fn blocks(&self) -> Vec<Block<'_>> {
        self.parts().1
    }

    /// Its text outside of blocks, without what stands between backticks, with numbers of lines.
    pub fn prose(&self) -> Vec<(usize, String)> {
        let bare = |text: &str| text.split('`').step_by(2).collect::<Vec<_>>().join("``");
        self.parts().0.into_iter().map(|(line, text)| (line, bare(text))).collect()
    }

    /// What can stand behind `#` in a link, as GitHub makes it of headings: small letters, blanks as dashes, no other signs,
    /// a number behind what is there already.
    pub fn anchors(&self) -> Vec<String> {
        let mut seen = HashMap::<String, usize>::new();
        let headings = self.parts().0.into_iter().filter(|(_, text)| text.starts_with('#'));
        let anchors = headings.map(|(_, text)| {
            let text = text.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
            let anchor: String = text.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect();
            let before = seen.entry(anchor.clone()).or_default();
            *before += 1;
            if *before == 1 { anchor } else { format!("{anchor}-{}", *before - 1) }
        });
        anchors.collect()
    }
}

#[test]
fn a_page_has_parts() {
    let text = "# One, `two` three\n\n1. a\n\n   ```sh ci\n   b\n     c\n   ```\n\n```\nd\n```\nx `y](z)` w\n```text\n```\n## One two three\n";
    let page = Page { name: "x.md".into(), text: text.to_owned() };
    let block =
        |line, kind, lines: &[&'static str], follows| Block { line, kind, lines: lines.to_vec(), follows };
    let want =
        [block(5, "sh ci", &["b", "  c"], false), block(10, "", &["d"], true), block(14, "text", &[], false)];
    assert_eq!(page.blocks(), want);
    assert_eq!(page.anchors(), ["one-two-three", "one-two-three-1"]);
    assert_eq!(page.prose()[5], (13, "x `` w".to_owned()));
}
