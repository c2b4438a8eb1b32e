//! Reads the values of the site file, and collects its errors with their positions.

use coordinatool_base::config::nodeset::NodeSet;
use coordinatool_base::config::suggest::nearest;
use coordinatool_ha_model::config::Problem;
use coordinatool_yaml::{Key, Node, Place, sanitized};

const MAX_HOST_NAME_BYTES: usize = 253;
const MAX_LABEL_BYTES: usize = 63;

pub(super) struct Reader<'a> {
    file: &'a str,
    pub problems: Vec<Problem>,
}

/// Returns the value of a key in a mapping. Null counts as missing.
pub(super) fn value<'a>(mapping: &'a Node, key: &str) -> Option<&'a Node> {
    mapping.get(key).filter(|node| !node.is_null())
}

impl<'a> Reader<'a> {
    pub(super) fn new(file: &'a str) -> Self {
        Self { file, problems: Vec::new() }
    }

    /// Records an error. `key` is the path of the value, such as `hosts.mds`.
    pub(super) fn error(&mut self, place: Place, key: &str, message: impl Into<String>) {
        self.problems.push(Problem {
            line: place.line,
            key: key.to_owned(),
            ..Problem::of_file(self.file, message)
        });
    }

    pub(super) fn entries<'n>(&mut self, node: &'n Node, key: &str) -> &'n [(Key, Node)] {
        node.entries().unwrap_or_else(|| {
            self.error(node.place, key, format!("expected keys with values, found {}", node.describe()));
            &[]
        })
    }

    /// Records an error for each key of a mapping that is not in `known`.
    pub(super) fn check_keys(&mut self, node: &Node, key: &str, known: &[&str]) {
        for (name, _) in self.entries(node, key) {
            if known.contains(&name.text.as_str()) {
                continue;
            }
            let advice = match nearest(&name.text, known.iter().copied()) {
                Some(near) => format!("did you mean `{near}`?"),
                None => format!("the keys are {}", known.join(", ")),
            };
            self.error(name.place, key, format!("unknown key `{}`; {advice}", sanitized(&name.text)));
        }
    }

    /// Returns a value that fits on one line of a configuration file.
    pub(super) fn line<'n>(&mut self, node: &'n Node, key: &str) -> Option<&'n str> {
        match node.text() {
            Some(text) if !node.is_null() && !text.is_empty() && !text.contains(char::is_control) => {
                Some(text)
            }
            _ => {
                self.error(node.place, key, format!("expected one line of text, found {}", node.describe()));
                None
            }
        }
    }

    /// Like [`Self::line`], for one value or a list of values.
    pub(super) fn lines<'n>(&mut self, node: &'n Node, key: &str) -> Vec<&'n str> {
        let items = node.items().unwrap_or(std::slice::from_ref(node));
        items.iter().filter_map(|item| self.line(item, key)).collect()
    }

    /// Returns the hosts of a node set, or of a list of them, in order and without duplicates.
    pub(super) fn hosts(&mut self, node: &Node, key: &str) -> Vec<String> {
        let text = self.lines(node, key).join(",");
        if text.is_empty() {
            return Vec::new();
        }
        let names: Vec<String> = match text.parse::<NodeSet>() {
            Ok(set) => set.names().collect(),
            Err(cause) => {
                self.error(node.place, key, format!("invalid host range {text:?}: {cause}"));
                return Vec::new();
            }
        };

        if let Some(name) = names.iter().find(|name| !is_host_name(name)) {
            let message = format!("{name:?} is not a host name; use lower-case names, not IP addresses");
            self.error(node.place, key, message);
        }
        names
    }
}

/// Certificates, ssh and redis all accept such a name. It can be neither an option nor an IP address.
fn is_host_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=MAX_LABEL_BYTES).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'))
    };
    let last_label = name.rsplit('.').next().unwrap_or_default();
    name.len() <= MAX_HOST_NAME_BYTES
        && name.split('.').all(is_label)
        && !last_label.bytes().all(|byte| byte.is_ascii_digit())
}
