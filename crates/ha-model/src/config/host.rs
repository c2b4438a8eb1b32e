//! Parses `hosts`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;
use std::sync::Arc;
use std::time::Duration;

use super::model::Host;
use super::read::{Field, Location, Reader};
use super::{fencing, keys};
use crate::ids::HostId;

/// The default port of agents, the same as in HALO.
pub const DEFAULT_PORT: u16 = 8000;

/// The parsed hosts, and the names by which groups can refer to them.
#[derive(Default)]
pub(super) struct Hosts {
    pub all: BTreeMap<HostId, Arc<Host>>,
    /// The source location of each host.
    pub places: BTreeMap<HostId, Location>,
    spelled: BTreeMap<String, HostId>,
    /// Hosts by their name without the port.
    short: BTreeMap<String, Vec<HostId>>,
    /// Names of invalid hosts whose errors were already reported.
    refused: BTreeSet<String>,
}

impl Hosts {
    /// Returns all names that refer to a host.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.spelled.keys().chain(self.short.keys()).map(String::as_str)
    }

    /// Like [`Self::find`], but reports the error to `reader`.
    pub fn resolve(&self, reader: &mut Reader, at: &Location, name: &str) -> Option<HostId> {
        self.find(name).map_err(|message| reader.unknown(at, message, name, self.names())).ok()?.cloned()
    }

    /// Looks up a host by its `hostname`, with or without the port. Returns `None` for a host whose
    /// definition is invalid.
    ///
    /// # Errors
    /// Fails if the name is unknown or ambiguous.
    pub fn find(&self, name: &str) -> Result<Option<&HostId>, String> {
        if self.refused.contains(name) {
            return Ok(None);
        }
        if let Some(id) = self.spelled.get(name).or_else(|| self.all.get_key_value(name).map(|(id, _)| id)) {
            return Ok(Some(id));
        }
        match self.short.get(name).map(Vec::as_slice) {
            Some([id]) => Ok(Some(id)),
            Some(several) => Err(format!("{} hosts have the name {name:?}; add the port", several.len())),
            None => Err(format!("there is no host {name:?} in `hosts`")),
        }
    }
}

/// Parses all hosts.
pub(super) fn read(reader: &mut Reader, field: &Field<'_>) -> Hosts {
    let mut hosts = Hosts::default();
    // An agent serves exactly one host, so each address and port may appear only once.
    let mut listeners: BTreeMap<(String, u16), (HostId, usize)> = BTreeMap::new();
    let items = reader.list(field).unwrap_or_default();
    if items.is_empty() && field.node.is_some() {
        reader.error(&field.at, "at least one host is required");
    }
    for (position, item) in items.into_iter().enumerate() {
        let Some(fields) = reader.fields(item, &keys::HOST) else { continue };
        let spelled = reader.name(&fields.get("hostname"));
        let found = host(reader, &fields, spelled, position);
        let Some(spelled) = spelled.map(str::to_owned) else { continue };
        let Some((host, name)) = found else {
            hosts.refused.insert(spelled);
            continue;
        };
        let id = host.id.clone();
        if let Some(first) = hosts.places.get(&id) {
            let message = format!("host {id} is already defined in line {}", first.place.line);
            let mut hint = None;
            if !hosts.spelled.contains_key(&spelled) {
                hint = Some(
                    "a different port does not make a different host; use two names with the same \
                         `address`"
                        .to_owned(),
                );
                hosts.refused.insert(spelled);
            }
            reader.error_with_hint(&fields.at.key("hostname"), message, hint);
            continue;
        }
        let listener = (host.address.clone(), host.port);
        if let Some((other, line)) = listeners.get(&listener) {
            let message = format!(
                "address {} port {} is already used by host {other} in line {line}",
                host.address, host.port
            );
            reader.error(&fields.at, message);
        }
        listeners.insert(listener, (id.clone(), fields.at.place.line));
        hosts.places.insert(id.clone(), fields.at);
        hosts.spelled.insert(spelled, id.clone());
        hosts.short.entry(name).or_default().push(id.clone());
        hosts.all.insert(id, Arc::new(host));
    }
    hosts
}

/// Parses the host whose `hostname` is `spelled`. Also returns that name without the port.
fn host(
    reader: &mut Reader,
    fields: &Field<'_>,
    spelled: Option<&str>,
    position: usize,
) -> Option<(Host, String)> {
    let parts = spelled
        .and_then(|text| split(text).map_err(|why| reader.error(&fields.get("hostname").at, why)).ok());
    let (name, in_name) = parts.unwrap_or_default();
    let address = address(reader, &fields.get("address")).unwrap_or(name).to_owned();
    let port = port(reader, &fields.get("port"), in_name);
    let (fencing, host_name) = fencing::of_host(reader, fields, name);
    let self_protection = reader.duration(&fields.get("self_protection"), Duration::from_secs(1));
    let id = HostId::from(host_name.as_deref().unwrap_or(name));
    parts.map(|_| (Host { id, address, port, fencing, self_protection, position }, name.to_owned()))
}

fn address<'a>(reader: &mut Reader, field: &Field<'a>) -> Option<&'a str> {
    match split(reader.optional_name(field)?) {
        Ok((name, None)) => Some(name),
        Ok((_, Some(_))) => {
            reader.refuse(&field.at, "`address` cannot contain a port", Some("use the key `port`"))
        }
        Err(message) => reader.refuse(&field.at, message, None),
    }
}

fn port(reader: &mut Reader, field: &Field<'_>, in_name: Option<u16>) -> u16 {
    let port = reader.whole(field, 1..=u16::MAX);
    if let (Some(port), Some(in_name)) = (port, in_name)
        && port != in_name
    {
        reader.error(&field.at, format!("conflicting ports: {in_name} in `hostname` and {port} in `port`"));
    }
    port.or(in_name).unwrap_or(DEFAULT_PORT)
}

/// Splits `name`, `name:port`, `[::1]:port` or `::1` into name and port.
fn split(text: &str) -> Result<(&str, Option<u16>), String> {
    let (name, port) = if let Some(rest) = text.strip_prefix('[') {
        let (name, rest) = rest.split_once(']').ok_or("missing ] after the IPv6 address")?;
        if name.parse::<Ipv6Addr>().is_err() {
            return Err(format!("{name:?} is not an IPv6 address"));
        }
        match rest.strip_prefix(':') {
            Some(port) => (name, Some(port)),
            None if rest.is_empty() => (name, None),
            None => return Err(format!("expected :PORT after the address, found {rest:?}")),
        }
    } else if text.parse::<Ipv6Addr>().is_ok() {
        (text, None)
    } else if text.matches(':').count() > 1 {
        return Err(format!("{text:?} is neither NAME:PORT nor an IPv6 address; write [ADDRESS]:PORT"));
    } else {
        match text.split_once(':') {
            Some((name, port)) => (name, Some(port)),
            None => (text, None),
        }
    };
    let fine = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':' | '%');
    if name.is_empty() || name.starts_with(['-', '.']) || !name.chars().all(fine) {
        return Err(format!("{name:?} is not a valid host name"));
    }
    let port = match port {
        None => None,
        Some(port) => match port.parse() {
            Ok(0) | Err(_) => return Err(format!("{port:?} is not a port; use a number from 1 to 65535")),
            Ok(port) => Some(port),
        },
    };
    Ok((name, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_ports() {
        let table = [
            ("oss1", Ok(("oss1", None))),
            ("oss1:8001", Ok(("oss1", Some(8001)))),
            ("10.0.0.1:1", Ok(("10.0.0.1", Some(1)))),
            ("[::1]:8000", Ok(("::1", Some(8000)))),
            ("[fe80::1]", Ok(("fe80::1", None))),
            ("fe80::1", Ok(("fe80::1", None))),
            ("oss1:", Err("port")),
            ("oss1:x", Err("port")),
            ("oss1:65536", Err("port")),
            ("oss1:0", Err("port")),
            ("a:b:c", Err("IPv6")),
            ("[::1", Err("missing ]")),
            ("[oss1]:8000", Err("IPv6")),
            ("[::1]8000", Err("PORT")),
            (":8000", Err("host name")),
            ("a b", Err("host name")),
            ("../x", Err("host name")),
        ];
        for (text, expected) in table {
            match (split(text), expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{text}"),
                (Err(message), Err(expected_text)) => {
                    assert!(message.contains(expected_text), "{text}: {message}")
                }
                (found, _) => panic!("{text}: {found:?}"),
            }
        }
    }
}
