//! Reads the kinds of values that only the site file has.

use coordinatool_base::config::nodeset::NodeSet;
use coordinatool_yaml::{Field, Reader};

const MAX_HOST_NAME_BYTES: usize = 253;
const MAX_LABEL_BYTES: usize = 63;

/// Returns a value that fits on one line of a configuration file.
pub(super) fn line<'a>(reader: &mut Reader, field: &Field<'a>) -> Option<&'a str> {
    reader.value(field, "one line of text", |node| {
        let text = node.text()?;
        if node.is_null() || text.is_empty() || text.contains(char::is_control) { None } else { Some(text) }
    })
}

/// Like [`line`], for one value or a list of values.
pub(super) fn lines<'a>(reader: &mut Reader, field: &Field<'a>) -> Vec<&'a str> {
    field.elements().iter().filter_map(|element| line(reader, element)).collect()
}

/// Returns the hosts of a node set, or of a list of them, in order and without duplicates.
pub(super) fn host_names(reader: &mut Reader, field: &Field<'_>) -> Vec<String> {
    let text = lines(reader, field).join(",");
    if text.is_empty() {
        return Vec::new();
    }
    let names: Vec<String> = match text.parse::<NodeSet>() {
        Ok(set) => set.names().collect(),
        Err(cause) => {
            reader.error(&field.at, format!("invalid host range {text:?}: {cause}"));
            return Vec::new();
        }
    };

    if let Some(name) = names.iter().find(|name| !is_host_name(name)) {
        reader
            .error(&field.at, format!("{name:?} is not a host name; use lower-case names, not IP addresses"));
    }
    names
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
