//! Splits the Markdown pages into headings, prose and code blocks, with their line numbers.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Returns the root directory of the repository.
pub fn root() -> &'static Path {
    harness::repository()
}

/// Returns the files in `directory` and all its subdirectories, sorted. Both `directory` and the results are
/// relative to the repository's root.
pub fn files_under(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(root().join(directory)).unwrap() {
        let entry = entry.unwrap();
        let path = directory.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            files.extend(files_under(&path));
        } else {
            files.push(path);
        }
    }
    files.sort();
    files
}

/// A Markdown page.
#[derive(Debug)]
pub struct Page {
    /// The path relative to the repository's root.
    pub name: PathBuf,
    text: String,
}

/// A fenced code block.
#[derive(Debug, PartialEq, Eq)]
pub struct Block<'page> {
    /// The line number of the opening fence, starting at 1.
    pub line: usize,
    /// The text after the opening fence, such as `sh ci`.
    pub kind: &'page str,
    /// The content, without the indentation of the fence.
    pub lines: Vec<&'page str>,
    /// Whether only blank lines separate this block from the previous one.
    pub follows_block: bool,
}

impl Page {
    pub fn read(name: impl Into<PathBuf>) -> Self {
        let name = name.into();
        let text = fs::read_to_string(root().join(&name))
            .unwrap_or_else(|error| panic!("cannot read {}: {error}", name.display()));
        Self { name, text }
    }

    /// Reads the pages in the repository's root and all pages under `docs`.
    pub fn all() -> Vec<Self> {
        let top_level = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md"].map(PathBuf::from);
        let mut manual = files_under(Path::new("docs"));
        manual.retain(|path| path.extension().is_some_and(|extension| extension == "md"));
        top_level.into_iter().chain(manual).map(Self::read).collect()
    }

    /// Returns `PATH:LINE`, for use in a failure message.
    pub fn location(&self, line: usize) -> String {
        format!("{}:{line}", self.name.display())
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn lines(&self) -> impl Iterator<Item = &str> {
        self.text.lines()
    }

    /// Returns the numbered lines outside of code blocks, and the code blocks.
    fn parts(&self) -> (Vec<(usize, &str)>, Vec<Block<'_>>) {
        let mut prose = Vec::new();
        let mut blocks = Vec::<Block<'_>>::new();
        // The block being read, with the indentation of its opening fence.
        let mut open: Option<(usize, Block<'_>)> = None;
        let mut follows_block = false;
        for (line, text) in (1..).zip(self.text.lines()) {
            let trimmed = text.trim_start();
            match (&mut open, trimmed.strip_prefix("```")) {
                (None, Some(kind)) => {
                    let block = Block { line, kind: kind.trim(), lines: Vec::new(), follows_block };
                    open = Some((text.len() - trimmed.len(), block));
                }
                (Some(_), Some("")) => {
                    blocks.extend(open.take().map(|(_, block)| block));
                    follows_block = true;
                }
                (Some((indent, block)), _) => block.lines.push(text.get(*indent..).unwrap_or("")),
                (None, None) => {
                    follows_block &= trimmed.is_empty();
                    prose.push((line, text));
                }
            }
        }
        assert!(open.is_none(), "{}: a code block has no closing fence", self.name.display());
        (prose, blocks)
    }

    pub fn blocks(&self) -> Vec<Block<'_>> {
        self.parts().1
    }

    /// Returns the numbered lines outside of code blocks, with the content of inline code removed.
    pub fn prose(&self) -> Vec<(usize, String)> {
        let without_code = |text: &str| text.split('`').step_by(2).collect::<Vec<_>>().join("``");
        self.parts().0.into_iter().map(|(line, text)| (line, without_code(text))).collect()
    }

    /// Returns the link anchors that GitHub derives from the headings. An anchor is in lower case, has dashes
    /// for spaces and no other punctuation except `_`, and gets a numeric suffix if it is a duplicate.
    pub fn anchors(&self) -> Vec<String> {
        let mut seen = HashMap::<String, usize>::new();
        let headings = self.parts().0.into_iter().filter(|(_, text)| text.starts_with('#'));
        let anchors = headings.map(|(_, text)| {
            let text = text.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
            let anchor: String = text.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect();
            let count = seen.entry(anchor.clone()).or_default();
            *count += 1;
            if *count == 1 { anchor } else { format!("{anchor}-{}", *count - 1) }
        });
        anchors.collect()
    }
}

#[test]
fn a_page_is_split_into_blocks_anchors_and_prose() {
    let text = "# One, `two` three\n\n1. a\n\n   ```sh ci\n   b\n     c\n   ```\n\n```\nd\n```\nx `y](z)` w\n```text\n```\n## One two three\n";
    let page = Page { name: "x.md".into(), text: text.to_owned() };
    let block = |line, kind, lines: &[&'static str], follows_block| Block {
        line,
        kind,
        lines: lines.to_vec(),
        follows_block,
    };
    let expected =
        [block(5, "sh ci", &["b", "  c"], false), block(10, "", &["d"], true), block(14, "text", &[], false)];
    assert_eq!(page.blocks(), expected);
    assert_eq!(page.anchors(), ["one-two-three", "one-two-three-1"]);
    assert_eq!(page.prose()[5], (13, "x `` w".to_owned()));
}
