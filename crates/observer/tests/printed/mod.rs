//! Parameters captured from a real Lustre 2.17.57 under load.

use std::path::{Path, PathBuf};

const PRINTED: &str = include_str!("../data/busy.txt");

/// Returns the name and value of each captured parameter. The capture has `name=value`, or `name=` followed
/// by several lines.
pub fn parameters() -> Vec<(String, String)> {
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "._-@".contains(c));
    let mut found: Vec<(String, String)> = Vec::new();
    for line in PRINTED.lines().filter(|line| !line.starts_with("error:") && !line.starts_with("### ")) {
        match line.split_once('=') {
            Some((name, value)) if is_name(name) => {
                found.push((
                    name.to_owned(),
                    if value.is_empty() { String::new() } else { format!("{value}\n") },
                ));
            }
            _ => {
                let (_, text) = found.last_mut().unwrap();
                *text += line;
                text.push('\n');
            }
        }
    }
    found
}

/// Returns the path of a parameter's file, relative to the Lustre parameter directory.
pub fn path(name: &str) -> PathBuf {
    if let Some((namespace, last)) =
        name.strip_prefix("ldlm.namespaces.").and_then(|rest| rest.rsplit_once('.'))
    {
        return Path::new("ldlm/namespaces").join(namespace).join(last);
    }
    name.split('.').collect()
}
