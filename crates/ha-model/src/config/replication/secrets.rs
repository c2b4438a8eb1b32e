//! Hides values that may be secrets, for display and for the history. The rules are wider than
//! [`crate::config::is_secret`], because hiding a harmless value costs little.

use super::tree;
use crate::config::yaml::{Node, Value};

pub(super) const PLACEHOLDER: &str = "(secret)";
/// A value is hidden if its key contains one of these words.
const KEY_WORDS: [&str; 9] =
    ["pass", "pwd", "secret", "token", "key", "community", "credential", "auth", "webhook"];
/// A value is hidden if it contains one of these texts, as a command line with a password does.
const VALUE_WORDS: [&str; 6] = ["password", "passwd=", "pass=", "secret=", "token=", "key="];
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
        Value::List(items) if items.iter().filter_map(Node::text).any(|text| is_secret(key, text)) => {
            placeholder(node)
        }
        Value::List(items) => tree::list(items.iter().map(|item| mask(key, item)).collect()),
        Value::Scalar { text, .. } if is_secret(key, text) => placeholder(node),
        Value::Scalar { .. } => node.clone(),
    }
}

fn placeholder(node: &Node) -> Node {
    Node::new(node.place, Value::Scalar { text: PLACEHOLDER.to_owned(), quoted: true })
}

fn is_secret(key: &str, value: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let value = value.to_ascii_lowercase();
    let is_url_with_user = value.split_once("://").is_some_and(|(_, rest)| rest.contains('@'));
    is_url_with_user
        || KEY_WORDS.iter().any(|word| key.contains(word))
        || VALUE_WORDS.iter().any(|word| value.contains(word))
}
