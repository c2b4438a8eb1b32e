//! Lists the differences between two documents. Each difference is named by its key path in the configuration
//! files.

use std::collections::BTreeMap;

use coordinatool_yaml::{Node, Value, sanitized};

use super::document::Document;
use super::{masking, render, tree};

/// A longer value is truncated.
const MAX_VALUE_CHARS: usize = 100;

/// Returns one line per change, such as `~ hosts[oss1].port: 8000 -> 8001`. Secrets are not shown.
pub fn changes(old: &Document, new: &Document) -> Vec<String> {
    let mut lines = compare(None, old, new);
    if lines.is_empty() && old != new {
        lines.push("~ only the order of a list has changed, or an empty key was added or removed".to_owned());
    }
    lines
}

/// Returns those [`changes`] from `in_force` to `files` that would undo or overwrite a change that was made
/// after `base`. An empty result means that the files can be loaded without losing such a change.
pub fn undone_changes(base: &Document, in_force: &Document, files: &Document) -> Vec<String> {
    compare(Some(base), in_force, files)
}

fn compare(base: Option<&Document>, old: &Document, new: &Document) -> Vec<String> {
    let base_root = base.map(Document::root);
    let mut comparison = Comparison { has_base: base.is_some(), lines: Vec::new() };
    comparison.visit(&[], base_root.as_ref(), Some(&old.root()), Some(&new.root()));
    comparison.lines
}

/// One step from a node to a child.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Key(String),
    Item(String),
}

struct Comparison {
    /// If set, the comparison skips each value that is the same in the documents `base` and `old`.
    has_base: bool,
    lines: Vec<String>,
}

impl Comparison {
    fn visit(&mut self, path: &[Step], base: Option<&Node>, old: Option<&Node>, new: Option<&Node>) {
        if tree::same_or_absent(old, new) || (self.has_base && tree::same_or_absent(base, old)) {
            return;
        }

        if !has_parts(old, path) || !has_parts(new, path) {
            self.lines.push(line(path, old, new));
            return;
        }

        let [base, old, new] = [base, old, new].map(|node| node.and_then(children).unwrap_or_default());
        for step in old.keys().chain(new.keys().filter(|step| !old.contains_key(step))) {
            let path = [path, std::slice::from_ref(step)].concat();
            self.visit(&path, base.get(step).copied(), old.get(step).copied(), new.get(step).copied());
        }
    }
}

/// Returns whether the value at `path` is compared part by part.
fn has_parts(node: Option<&Node>, path: &[Step]) -> bool {
    match node {
        Some(node) if !node.is_null() => children(node).is_some(),
        // A missing top-level section counts as empty. If the other document has the section, each of its
        // hosts or settings is then listed as a separate change.
        _ => path.len() == 1,
    }
}

/// Returns `None` for a value that is compared as a whole.
fn children(node: &Node) -> Option<BTreeMap<Step, &Node>> {
    match &node.value {
        Value::Map(entries) => {
            Some(entries.iter().map(|(key, node)| (Step::Key(key.text.clone()), node)).collect())
        }
        Value::List(items) if !tree::is_scalar_list(node) => {
            Some(tree::labeled(items).into_iter().map(|(label, node)| (Step::Item(label), node)).collect())
        }
        _ => None,
    }
}

fn line(path: &[Step], old: Option<&Node>, new: Option<&Node>) -> String {
    let name: String = path
        .iter()
        .map(|step| match step {
            Step::Key(key) => format!(".{}", sanitized(key)),
            Step::Item(label) => format!("[{}]", sanitized(label)),
        })
        .collect();
    let name = name.trim_start_matches('.');
    match (old.map(|node| shown(path, node)), new.map(|node| shown(path, node))) {
        (Some(old), Some(new)) if old == new => format!("~ {name}: changed"),
        (Some(old), Some(new)) => format!("~ {name}: {old} -> {new}"),
        (Some(old), None) => format!("- {name}: {old}"),
        (None, new) => format!("+ {name}: {}", new.unwrap_or_default()),
    }
}

fn shown(path: &[Step], node: &Node) -> String {
    let text = match path {
        [.., Step::Key(parent), Step::Key(_)] if parent == masking::SECRET_FILES => render::inline(node),
        [.., Step::Key(key)] => render::inline(&masking::mask(key, node)),
        _ => render::inline(&masking::mask("", node)),
    };
    match text.char_indices().nth(MAX_VALUE_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}
