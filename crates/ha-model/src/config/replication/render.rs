//! Formats a tree as YAML.

use coordinatool_yaml::{Node, Value};

use super::tree;
use crate::config::secrets::PLACEHOLDER;

/// A list item is written on one line if it fits in this many columns.
const MAX_COLUMNS: usize = 110;

pub(super) fn file(root: &Node) -> String {
    let lines = root.entries().unwrap_or_default().iter().flat_map(|(key, node)| entry(&key.text, node, 0));
    lines.map(|line| line + "\n").collect()
}

/// Formats a key and its value in block style.
pub(super) fn entry(key: &str, node: &Node, indent: usize) -> Vec<String> {
    let below: Vec<String> = match &node.value {
        Value::Map(entries) => {
            entries.iter().flat_map(|(key, node)| entry(&key.text, node, indent + 2)).collect()
        }
        Value::List(items) if !tree::is_scalar_list(node) => {
            items.iter().flat_map(|node| item(node, indent + 2)).collect()
        }
        _ => Vec::new(),
    };
    if below.is_empty() {
        return vec![inline_entry(key, node, indent)];
    }
    [vec![format!("{:indent$}{}:", "", scalar(key))], below].concat()
}

pub(super) fn inline_entry(key: &str, node: &Node, indent: usize) -> String {
    format!("{:indent$}{}: {}", "", scalar(key), inline(node))
}

/// Formats a list item whose dash is indented by `indent`.
pub(super) fn item(node: &Node, indent: usize) -> Vec<String> {
    let line = inline_item(node, indent);
    let Some(entries) = node.entries().filter(|entries| !entries.is_empty() && line.len() > MAX_COLUMNS)
    else {
        return vec![line];
    };
    let mut lines: Vec<String> =
        entries.iter().flat_map(|(key, node)| entry(&key.text, node, indent + 2)).collect();
    if let Some(first) = lines.first_mut() {
        first.replace_range(indent..=indent, "-");
    }
    lines
}

pub(super) fn inline_item(node: &Node, indent: usize) -> String {
    format!("{:indent$}- {}", "", inline(node))
}

/// Formats a value on one line.
pub(super) fn inline(node: &Node) -> String {
    match &node.value {
        _ if node.is_null() => "null".to_owned(),
        Value::Scalar { text, .. } => scalar(text),
        Value::List(items) => format!("[{}]", items.iter().map(inline).collect::<Vec<_>>().join(", ")),
        Value::Map(entries) => {
            let entries = entries.iter().map(|(key, node)| inline_entry(&key.text, node, 0));
            format!("{{{}}}", entries.collect::<Vec<_>>().join(", "))
        }
    }
}

fn scalar(text: &str) -> String {
    let is_plain = text.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '/')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_./@+-=:".contains(&byte))
        && !text.ends_with(':')
        && !text.eq_ignore_ascii_case("null");
    if is_plain || text == PLACEHOLDER { text.to_owned() } else { serde_json::Value::from(text).to_string() }
}
