//! Reads the key `fencing`, and expands it to the fence levels of each server.

use coordinatool_ha_model::config::is_secret;
use coordinatool_yaml::{Field, Key, Node, Reader, Value};

use super::values::host_names;
use super::{SECRETS_DIRECTORY, Site, is_secret_name_character};

const HOST_PLACEHOLDER: &str = "{host}";

/// Each entry adds one fence level to its hosts. The HA manager's parser checks the devices' own keys later.
pub(super) fn read(reader: &mut Reader, fencing: &Field<'_>, site: &mut Site) {
    if fencing.text() == Some("none") {
        return;
    }
    if fencing.node.and_then(Node::items).is_none() {
        return reader.error(&fencing.at, "expected a list of fence devices, or `none`");
    }

    for entry in fencing.elements() {
        let hosts = match entry.find("hosts") {
            Some(hosts) => host_names(reader, &hosts),
            None => site.servers(),
        };
        if let Some(host) = hosts.iter().find(|host| !site.is_server(host)) {
            reader.error(&entry.at.key("hosts"), format!("{host} has neither the role mds nor oss"));
        }

        let level = read_level(reader, &entry);
        for host in hosts {
            let level = for_host(&level, &host);
            site.fencing.entry(host).or_default().push(level);
        }
    }

    if let Some(host) = site.servers().iter().find(|host| !site.fencing.contains_key(*host)) {
        reader.error(&fencing.at, format!("{host} has no fence device, so its targets cannot fail over"));
    }
}

/// Returns one device, or the list of the entry's `devices`.
fn read_level(reader: &mut Reader, entry: &Field<'_>) -> Node {
    let Some(devices) = entry.find("devices") else { return read_device(reader, entry) };
    reader.mapping_with_keys(entry.clone(), &["hosts", "devices"]);

    let items = devices.elements().iter().map(|device| read_device(reader, device)).collect();
    Node::new(devices.at.place, Value::List(items))
}

fn read_device(reader: &mut Reader, device: &Field<'_>) -> Node {
    let parameters = device.get("parameters");
    for (name, _) in parameters.entries() {
        if is_secret(&name.text) {
            let message = format!(
                "the site file must contain no secret; write `secrets: {{{}: NAME}}`, and put the value into \
                 the file site-secrets/NAME",
                name.text
            );
            reader.error(&parameters.at.reported_at(name.place), message);
        }
    }

    let mut entries = Vec::new();
    for (key, field) in reader.entries(device).unwrap_or_default() {
        match key.text.as_str() {
            "hosts" => {}
            "secrets" => entries.push((key.clone(), secret_paths(reader, &field))),
            _ => entries.extend(field.node.map(|node| (key.clone(), node.clone()))),
        }
    }
    Node::new(device.at.place, Value::Map(entries))
}

/// Replaces the names of files in `site-secrets` with their paths on the managers.
fn secret_paths(reader: &mut Reader, secrets: &Field<'_>) -> Node {
    let mut paths: Vec<(Key, Node)> = Vec::new();
    for (parameter, file) in reader.entries(secrets).unwrap_or_default() {
        let name = file.text().unwrap_or_default();
        let example = name.replace(HOST_PLACEHOLDER, "host");
        if !example.starts_with(char::is_alphanumeric) || !example.chars().all(is_secret_name_character) {
            // The value is not quoted, because it may be the password itself.
            reader.error(
                &secrets.at.reported_at(file.at.place),
                "expected the name of a file in the directory site-secrets",
            );
        }
        let text = format!("{SECRETS_DIRECTORY}{name}");
        paths.push((parameter.clone(), Node::new(file.at.place, Value::Scalar { text, quoted: false })));
    }
    Node::new(secrets.at.place, Value::Map(paths))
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
