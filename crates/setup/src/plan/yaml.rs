//! Formats a tree as YAML, and remembers from which line of the site file each line comes.

use coordinatool_yaml::{Key, Node, Place, Value};

const INDENT: usize = 2;

/// A generated YAML file.
#[derive(Default)]
pub(super) struct Yaml {
    /// Each line with its position in the site file. Lines that setup adds have the position 0.
    lines: Vec<(String, Place)>,
}

impl Yaml {
    pub(super) fn new(header: &str, entries: &[(Key, Node)]) -> Self {
        let mut yaml = Self::default();
        yaml.lines.extend(header.lines().map(|line| (line.to_owned(), Place::default())));
        yaml.add_entries(entries, 0);
        yaml
    }

    pub(super) fn text(&self) -> String {
        self.lines.iter().flat_map(|(line, _)| [line, "\n"]).collect()
    }

    /// Returns the line of the site file for a line of this file, or 0 if there is none.
    pub(super) fn source_line(&self, line: usize) -> usize {
        self.lines.get(line.saturating_sub(1)).map_or(0, |(_, place)| place.line)
    }

    fn add_entries(&mut self, entries: &[(Key, Node)], indent: usize) {
        for (key, node) in entries {
            let name = if is_word(&key.text) { key.text.clone() } else { quoted(&key.text) };
            match inline(node) {
                Some(value) => self.lines.push((format!("{:indent$}{name}: {value}", ""), key.place)),
                None => {
                    self.lines.push((format!("{:indent$}{name}:", ""), key.place));
                    self.add_block(node, indent + INDENT);
                }
            }
        }
    }

    fn add_block(&mut self, node: &Node, indent: usize) {
        self.add_entries(node.entries().unwrap_or_default(), indent);
        for item in node.items().unwrap_or_default() {
            let first = self.lines.len();
            match inline(item) {
                Some(value) => self.lines.push((format!("{:indent$}  {value}", ""), item.place)),
                None => self.add_block(item, indent + INDENT),
            }
            if let Some((line, _)) = self.lines.get_mut(first) {
                line.replace_range(indent..=indent, "-");
            }
        }
    }
}

/// Returns a scalar or an empty collection as text. Other values need lines of their own.
fn inline(node: &Node) -> Option<String> {
    Some(match &node.value {
        _ if node.is_null() => "null".to_owned(),
        // A value that needed no quotes in the site file needs none here, and keeps its type.
        Value::Scalar { text, quoted: false } if !text.contains('\n') => text.clone(),
        Value::Scalar { text, .. } => quoted(text),
        Value::List(items) if items.is_empty() => "[]".to_owned(),
        Value::Map(entries) if entries.is_empty() => "{}".to_owned(),
        _ => return None,
    })
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

pub(super) fn entry(key: &str, value: Node) -> (Key, Node) {
    (Key { place: Place::default(), text: key.to_owned() }, value)
}

/// Returns a string of the characters that host names, paths and URLs usually have.
pub(super) fn string(text: &str) -> Node {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-./:".contains(&byte))
        && !text.starts_with('-')
        && !text.ends_with(':')
        && !text.eq_ignore_ascii_case("null");
    Node::new(Place::default(), Value::Scalar { text: text.to_owned(), quoted: !is_plain })
}

pub(super) fn list(items: Vec<Node>) -> Node {
    Node::new(Place::default(), Value::List(items))
}

pub(super) fn mapping(entries: Vec<(Key, Node)>) -> Node {
    Node::new(Place::default(), Value::Map(entries))
}
