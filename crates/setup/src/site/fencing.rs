//! Reads the key `fencing`, and expands it to the fence levels of each server.

use coordinatool_ha_model::config::is_secret;
use coordinatool_yaml::{Key, Node, Value};

use super::reader::{Reader, value};
use super::{SECRETS_DIRECTORY, Site, is_secret_name_character};

const KEY: &str = "fencing";
const HOST_PLACEHOLDER: &str = "{host}";

/// Each entry adds one fence level to its hosts. The HA manager's parser checks the devices' own keys later.
pub(super) fn read(reader: &mut Reader<'_>, fencing: &Node, site: &mut Site) {
    if fencing.text() == Some("none") {
        return;
    }
    let Some(entries) = fencing.items() else {
        return reader.error(fencing.place, KEY, "expected a list of fence devices, or `none`");
    };

    for entry in entries {
        let hosts = match value(entry, "hosts") {
            Some(hosts) => reader.hosts(hosts, "fencing.hosts"),
            None => site.servers(),
        };
        if let Some(host) = hosts.iter().find(|host| !site.is_server(host)) {
            reader.error(entry.place, "fencing.hosts", format!("{host} has neither the role mds nor oss"));
        }

        let level = read_level(reader, entry);
        for host in hosts {
            let level = for_host(&level, &host);
            site.fencing.entry(host).or_default().push(level);
        }
    }

    if let Some(host) = site.servers().iter().find(|host| !site.fencing.contains_key(*host)) {
        reader.error(
            fencing.place,
            KEY,
            format!("{host} has no fence device, so its targets cannot fail over"),
        );
    }
}

/// Returns one device, or the list of the entry's `devices`.
fn read_level(reader: &mut Reader<'_>, entry: &Node) -> Node {
    let Some(devices) = value(entry, "devices") else { return read_device(reader, entry) };
    reader.check_keys(entry, KEY, &["hosts", "devices"]);

    let items = devices.items().unwrap_or(std::slice::from_ref(devices));
    Node::new(devices.place, Value::List(items.iter().map(|item| read_device(reader, item)).collect()))
}

fn read_device(reader: &mut Reader<'_>, device: &Node) -> Node {
    for (name, _) in value(device, "parameters").and_then(Node::entries).unwrap_or_default() {
        if is_secret(&name.text) {
            let message = format!(
                "the site file must contain no secret; write `secrets: {{{}: NAME}}`, and put the value into \
                 the file site-secrets/NAME",
                name.text
            );
            reader.error(name.place, "fencing.parameters", message);
        }
    }

    let mut entries = Vec::new();
    for (key, node) in reader.entries(device, KEY) {
        match key.text.as_str() {
            "hosts" => {}
            "secrets" => entries.push((key.clone(), secret_paths(reader, node))),
            _ => entries.push((key.clone(), node.clone())),
        }
    }
    Node::new(device.place, Value::Map(entries))
}

/// Replaces the names of files in `site-secrets` with their paths on the managers.
fn secret_paths(reader: &mut Reader<'_>, secrets: &Node) -> Node {
    const KEY: &str = "fencing.secrets";
    let mut paths: Vec<(Key, Node)> = Vec::new();
    for (parameter, file) in reader.entries(secrets, KEY) {
        let name = file.text().unwrap_or_default();
        let example = name.replace(HOST_PLACEHOLDER, "host");
        if !example.starts_with(char::is_alphanumeric) || !example.chars().all(is_secret_name_character) {
            // The value is not quoted, because it may be the password itself.
            reader.error(file.place, KEY, "expected the name of a file in the directory site-secrets");
        }
        let text = format!("{SECRETS_DIRECTORY}{name}");
        paths.push((parameter.clone(), Node::new(file.place, Value::Scalar { text, quoted: false })));
    }
    Node::new(secrets.place, Value::Map(paths))
}

/// Returns a copy in which the host's name replaces each placeholder.
fn for_host(node: &Node, host: &str) -> Node {
    let value = match &node.value {
        Value::Scalar { text, quoted } => {
            Value::Scalar { text: text.replace(HOST_PLACEHOLDER, host), quoted: *quoted }
        }
        Value::List(items) => Value::List(items.iter().map(|item| for_host(item, host)).collect()),
        Value::Map(entries) => {
            Value::Map(entries.iter().map(|(key, node)| (key.clone(), for_host(node, host))).collect())
        }
    };
    Node::new(node.place, value)
}
