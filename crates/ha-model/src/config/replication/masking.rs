//! Hides the values of a document that may be secrets, for display and for the history.

use coordinatool_yaml::{Node, Value};

use super::tree;
use crate::config::secrets::{PLACEHOLDER, may_be_secret};

/// The mapping under this key holds the paths of files, and no secrets.
pub(super) const SECRET_FILES: &str = "secrets";

/// Returns `node`, which is the value of `key`, with its possible secrets replaced.
pub(super) fn mask(key: &str, node: &Node) -> Node {
    match &node.value {
        Value::Map(_) if key == SECRET_FILES => node.clone(),
        Value::Map(entries) => {
            tree::map(entries.iter().map(|(key, node)| (key.clone(), mask(&key.text, node))).collect())
        }
        // In a list of arguments, the secret follows the option that names it.
        Value::List(items) if items.iter().filter_map(Node::text).any(|text| may_be_secret(key, text)) => {
            placeholder(node)
        }
        Value::List(items) => tree::list(items.iter().map(|item| mask(key, item)).collect()),
        Value::Scalar { text, .. } if may_be_secret(key, text) => placeholder(node),
        Value::Scalar { .. } => node.clone(),
    }
}

fn placeholder(node: &Node) -> Node {
    Node::new(node.place, Value::Scalar { text: PLACEHOLDER.to_owned(), quoted: true })
}
