//! Changes the content of a YAML file, and keeps the comments and layout of its unchanged parts.

use std::collections::BTreeMap;
use std::ops::Range;

use coordinatool_yaml::{Node, Place, Value};

use super::document::{parse, without_x_keys};
use super::{render, tree};

/// Returns `text` changed so that its content is `wanted`.
///
/// The edit works on lines, which fails for some layouts, such as JSON or a changed anchor. The result is
/// therefore parsed and compared, and the whole file is formatted again if the result differs from `wanted`.
pub(super) fn rewrite(text: &str, wanted: &Node) -> String {
    match edit_lines(text, wanted) {
        Some(edited) if has_content(&edited, wanted) => edited,
        _ => render::file(wanted),
    }
}

fn edit_lines(text: &str, wanted: &Node) -> Option<String> {
    let lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let written = parse(text).ok()?;
    let edited = edit_block(&lines, 0..lines.len(), &written, &without_x_keys(&written), wanted)?;
    Some(edited.join("\n") + "\n")
}

fn has_content(text: &str, wanted: &Node) -> bool {
    parse(text).is_ok_and(|root| tree::same(&without_x_keys(&root), wanted))
}

/// An entry of a mapping or an item of a list, as it is written in the file.
struct Part<'a> {
    label: String,
    written: &'a Node,
    /// The index of the line on which the entry or item begins.
    line: usize,
}

impl<'a> Part<'a> {
    fn new(label: String, written: &'a Node, start: Place) -> Self {
        Self { label, written, line: start.line.saturating_sub(1) }
    }
}

/// Edits the mapping or list that occupies `range`, so that it has the content `new`. Returns the lines that
/// replace `range`. `written` is the current content with source positions, and `old` is the current content
/// without `x-` keys.
///
/// Returns `None` if `new` is empty or of another type, or if an entry or item does not start a line of its
/// own.
fn edit_block(
    lines: &[String],
    range: Range<usize>,
    written: &Node,
    old: &Node,
    new: &Node,
) -> Option<Vec<String>> {
    // A part is an entry of a mapping or an item of a list. Its label, such as its key, identifies it in
    // `written`, `old` and `new`.
    let is_list = written.items().is_some();
    let parts = parts(written)?;
    let old: BTreeMap<String, &Node> = children(old, is_list)?.into_iter().collect();
    let new = children(new, is_list).filter(|new| !new.is_empty())?;
    let wanted: BTreeMap<&str, &Node> = new.iter().map(|(label, node)| (label.as_str(), *node)).collect();

    let first_line = parts.first()?.line;
    let indent = indentation(lines.get(first_line)?);
    if !has_one_part_per_line(lines, &range, &parts, indent, is_list) {
        return None;
    }

    // The comments above the first part describe the whole block. Other comments belong to the next part.
    let mut edited: Vec<(&str, Vec<String>)> = Vec::new();
    let mut next_unread_line = first_line;
    for (index, part) in parts.iter().enumerate() {
        let next = parts.get(index + 1).map_or(range.end, |next| next.line);
        let end = (part.line..next).rfind(|line| !is_comment(&lines[*line]))? + 1;
        let comments_above = &lines[next_unread_line..part.line];
        next_unread_line = end;

        let body = match (old.get(&part.label), wanted.get(part.label.as_str())) {
            // The part is removed, together with its comments.
            (Some(_), None) => continue,
            (Some(old), Some(new)) if !tree::same(old, new) => {
                if is_list {
                    changed_item(lines, end, part, old, new)
                } else {
                    changed_entry(lines, end, part, old, new)
                }
            }
            // The part is unchanged, or it is an `x-` key, which `old` lacks.
            _ => lines[part.line..end].to_vec(),
        };
        edited.push((part.label.as_str(), [comments_above, &body].concat()));
    }

    // New parts go to the end. Only in a list does the order matter.
    for (label, node) in new.iter().filter(|(label, _)| !old.contains_key(label)) {
        let added = if is_list { render::item(node, indent) } else { render::entry(label, node, indent) };
        edited.push((label, added));
    }
    if is_list {
        let position_by_label: BTreeMap<&str, usize> =
            new.iter().map(|(label, _)| label.as_str()).zip(0..).collect();
        edited.sort_by_key(|(label, _)| position_by_label.get(label).copied());
    }

    let middle: Vec<String> = edited.into_iter().flat_map(|(_, lines)| lines).collect();
    Some([&lines[range.start..first_line], &middle, &lines[next_unread_line..range.end]].concat())
}

/// Returns whether each entry or item in `parts` starts a line of its own within `range`, at the same
/// indentation. Only then can one of them be changed by replacing whole lines.
fn has_one_part_per_line(
    lines: &[String],
    range: &Range<usize>,
    parts: &[Part<'_>],
    indent: usize,
    is_list: bool,
) -> bool {
    let all_start_lines = parts.iter().all(|part| {
        range.contains(&part.line)
            && lines.get(part.line).is_some_and(|line| starts_part(line, indent, is_list))
    });
    all_start_lines && parts.is_sorted_by(|one, next| one.line < next.line)
}

fn changed_entry(lines: &[String], end: usize, part: &Part<'_>, old: &Node, new: &Node) -> Vec<String> {
    let key_line = &lines[part.line];
    let indent = indentation(key_line);
    if end == part.line + 1 {
        return vec![render::inline_entry(&part.label, new, indent)];
    }
    match edit_block(lines, part.line + 1..end, part.written, old, new) {
        Some(below) => [vec![key_line.clone()], below].concat(),
        None => render::entry(&part.label, new, indent),
    }
}

fn changed_item(lines: &[String], end: usize, part: &Part<'_>, old: &Node, new: &Node) -> Vec<String> {
    let first_line = &lines[part.line];
    let indent = indentation(first_line);
    let starts_with_key = first_line.trim_start_matches([' ', '-']).starts_with(char::is_alphabetic);
    if end == part.line + 1 && !starts_with_key {
        return vec![render::inline_item(new, indent)];
    }

    // Without its dash, the item is an ordinary mapping. Empty lines are put before the item, so that its
    // line numbers stay the same.
    let mut without_dash = vec![String::new(); part.line];
    without_dash.extend_from_slice(&lines[part.line..end]);
    without_dash[part.line].replace_range(indent..=indent, " ");

    if let Some(mut edited) = edit_block(&without_dash, part.line..end, part.written, old, new)
        && let Some(first) = edited.iter_mut().find(|line| !is_comment(line))
        && indentation(first) > indent
    {
        first.replace_range(indent..=indent, "-");
        return edited;
    }
    render::item(new, indent)
}

/// Returns whether `line` starts a list item (if `is_list`) or a mapping entry (otherwise) at this
/// indentation.
fn starts_part(line: &str, indent: usize, is_list: bool) -> bool {
    indentation(line) == indent && line[indent..].starts_with('-') == is_list
}

fn parts(written: &Node) -> Option<Vec<Part<'_>>> {
    match &written.value {
        Value::Map(entries) => {
            Some(entries.iter().map(|(key, node)| Part::new(key.text.clone(), node, key.place)).collect())
        }
        Value::List(items) => {
            let items = tree::labeled(items).into_iter();
            Some(items.map(|(label, node)| Part::new(label, node, node.place)).collect())
        }
        Value::Scalar { .. } => None,
    }
}

fn children(node: &Node, is_list: bool) -> Option<Vec<(String, &Node)>> {
    if is_list {
        node.items().map(tree::labeled)
    } else {
        Some(node.entries()?.iter().map(|(key, node)| (key.text.clone(), node)).collect())
    }
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start_matches(' ').len()
}

/// Blank lines count as comments.
fn is_comment(line: &str) -> bool {
    line.trim_start().chars().next().is_none_or(|first| first == '#')
}
