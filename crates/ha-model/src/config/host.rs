//! Parses `hosts`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_api::ids::HostId;
use coordinatool_yaml::{Field, Location, Reader};

use super::fencing::HostFencing;
use super::model::Host;
use super::{fencing, keys};

/// The default port of agents, the same as in HALO.
pub const DEFAULT_PORT: u16 = 8000;

const OTHER_PORT_HINT: &str = "hosts need different names, even if their ports differ; for two agents on \
                               one machine, use two names with the same `address`";

/// The reason why a name does not identify a host.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnknownHost {
    #[error("{count} hosts have the name {name:?}; add the port")]
    Ambiguous { name: String, count: usize },
    #[error("there is no host {0:?} in `hosts`")]
    Missing(String),
}

/// The reason why a text is not a host name with an optional port.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum InvalidAddress<'a> {
    #[error("missing ] after the IPv6 address")]
    UnclosedBracket,
    #[error("{0:?} is not an IPv6 address")]
    NotIpv6(&'a str),
    #[error("expected :PORT after the address, found {0:?}")]
    TrailingText(&'a str),
    #[error("{0:?} is neither NAME:PORT nor an IPv6 address; write [ADDRESS]:PORT")]
    TooManyColons(&'a str),
    #[error("{0:?} is not a valid host name")]
    Name(&'a str),
    #[error("{0:?} is not a port; use a number from 1 to 65535")]
    Port(&'a str),
}

/// The parsed hosts, and the names by which groups can refer to them.
#[derive(Default)]
pub(super) struct Hosts {
    pub all: BTreeMap<HostId, Arc<Host>>,
    /// The source location of each host.
    pub locations: BTreeMap<HostId, Location>,
    /// Hosts by their `hostname` as it is written, which may include the port.
    by_hostname: BTreeMap<String, HostId>,
    /// Hosts by their name without the port.
    by_name: BTreeMap<String, Vec<HostId>>,
    /// Names of invalid hosts whose errors were already reported.
    invalid_names: BTreeSet<String>,
}

impl Hosts {
    /// Returns all names that refer to a host.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.by_hostname.keys().chain(self.by_name.keys()).map(String::as_str)
    }

    /// Like [`Self::find`], but reports the error to `reader`.
    pub(super) fn resolve(&self, reader: &mut Reader, at: &Location, name: &str) -> Option<HostId> {
        match self.find(name) {
            Ok(id) => id.cloned(),
            Err(error) => {
                reader.error_with_suggestion(at, error.to_string(), name, self.names());
                None
            }
        }
    }

    /// Looks up a host by its `hostname`, with or without the port. Returns `None` for a host whose
    /// definition is invalid.
    ///
    /// # Errors
    /// Fails if the name is unknown or ambiguous.
    pub(super) fn find(&self, name: &str) -> Result<Option<&HostId>, UnknownHost> {
        if self.invalid_names.contains(name) {
            return Ok(None);
        }
        if let Some(id) =
            self.by_hostname.get(name).or_else(|| self.all.get_key_value(name).map(|(id, _)| id))
        {
            return Ok(Some(id));
        }
        match self.by_name.get(name).map(Vec::as_slice) {
            Some([id]) => Ok(Some(id)),
            Some(several) => Err(UnknownHost::Ambiguous { name: name.to_owned(), count: several.len() }),
            None => Err(UnknownHost::Missing(name.to_owned())),
        }
    }
}

/// Parses all hosts. An invalid host, and a second host with the same id, are reported and left out.
pub(super) fn read(reader: &mut Reader, field: &Field<'_>) -> Hosts {
    let items = reader.list(field).unwrap_or_default();
    if items.is_empty() && field.node.is_some() {
        reader.error(&field.at, "at least one host is required");
    }

    let mut hosts = Hosts::default();
    let mut host_and_line_by_address: BTreeMap<(String, u16), (HostId, usize)> = BTreeMap::new();
    for (position, item) in items.into_iter().enumerate() {
        let Some(fields) = reader.mapping_with_keys(item, &keys::HOST.names()) else { continue };

        // The other keys are read even without a `hostname`, so that all errors are reported together.
        let hostname = reader.required_name(&fields.get("hostname"));
        let parsed = read_host(reader, &fields, hostname, position);
        let Some(hostname) = hostname.map(str::to_owned) else { continue };
        let Some((host, name_without_port)) = parsed else {
            // The host's error is already reported. Remember its name, so that a group which lists this host
            // does not cause a second error.
            hosts.invalid_names.insert(hostname);
            continue;
        };

        let id = host.id.clone();
        if let Some(first) = hosts.locations.get(&id) {
            let message = format!("host {id} is already defined in line {}", first.place.line);
            let mut hint = None;
            let differs_only_in_port = !hosts.by_hostname.contains_key(&hostname);
            if differs_only_in_port {
                hint = Some(OTHER_PORT_HINT.to_owned());
                hosts.invalid_names.insert(hostname);
            }
            reader.error_with_hint(&fields.at.key("hostname"), message, hint);
            continue;
        }

        // An agent serves exactly one host, so each address and port may appear only once.
        let Host { address, port, .. } = &host;
        let earlier =
            host_and_line_by_address.insert((address.clone(), *port), (id.clone(), fields.at.place.line));
        if let Some((other, line)) = earlier {
            let message =
                format!("address {address} port {port} is already used by host {other} in line {line}");
            reader.error(&fields.at, message);
        }

        hosts.locations.insert(id.clone(), fields.at);
        hosts.by_hostname.insert(hostname, id.clone());
        hosts.by_name.entry(name_without_port).or_default().push(id.clone());
        hosts.all.insert(id, Arc::new(host));
    }
    hosts
}

/// Parses a host. Also returns its `hostname` without the port.
fn read_host(
    reader: &mut Reader,
    fields: &Field<'_>,
    hostname: Option<&str>,
    position: usize,
) -> Option<(Host, String)> {
    let name_and_port = match hostname.map(split).transpose() {
        Ok(name_and_port) => name_and_port,
        Err(error) => reader.reject(&fields.get("hostname").at, error.to_string()),
    };
    let (name, port_in_name) = name_and_port.unwrap_or_default();

    let address = address(reader, &fields.get("address")).unwrap_or(name).to_owned();
    let port = port(reader, &fields.get("port"), port_in_name);
    let HostFencing { levels: fencing, host_name_override } = fencing::of_host(reader, fields, name);
    let self_protection = reader.duration(&fields.get("self_protection"), Duration::from_secs(1));

    // Fail only now, so that the errors of the other keys have been reported too.
    name_and_port?;
    let id = HostId::from(host_name_override.as_deref().unwrap_or(name));
    Some((Host { id, address, port, fencing, self_protection, position }, name.to_owned()))
}

fn address<'a>(reader: &mut Reader, field: &Field<'a>) -> Option<&'a str> {
    match split(reader.optional_name(field)?) {
        Ok((name, None)) => Some(name),
        Ok((_, Some(_))) => {
            reader.reject_with_hint(&field.at, "`address` cannot contain a port", Some("use the key `port`"))
        }
        Err(error) => reader.reject(&field.at, error.to_string()),
    }
}

fn port(reader: &mut Reader, field: &Field<'_>, in_name: Option<u16>) -> u16 {
    let port = reader.integer(field, 1..=u16::MAX);
    if let (Some(port), Some(in_name)) = (port, in_name)
        && port != in_name
    {
        reader.error(&field.at, format!("conflicting ports: {in_name} in `hostname` and {port} in `port`"));
    }
    port.or(in_name).unwrap_or(DEFAULT_PORT)
}

/// Splits `name`, `name:port`, `[::1]:port` or `::1` into name and port.
fn split(text: &str) -> Result<(&str, Option<u16>), InvalidAddress<'_>> {
    let (name, port) = split_at_port(text)?;

    let has_valid_characters = name.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:%".contains(c));
    if name.is_empty() || name.starts_with(['-', '.']) || !has_valid_characters {
        return Err(InvalidAddress::Name(name));
    }

    let Some(port) = port else { return Ok((name, None)) };
    match port.parse() {
        Ok(0) | Err(_) => Err(InvalidAddress::Port(port)),
        Ok(port) => Ok((name, Some(port))),
    }
}

/// Finds the colon before the port. The colons of an IPv6 address are not that colon.
fn split_at_port(text: &str) -> Result<(&str, Option<&str>), InvalidAddress<'_>> {
    if let Some(bracketed) = text.strip_prefix('[') {
        let (address, rest) = bracketed.split_once(']').ok_or(InvalidAddress::UnclosedBracket)?;
        if address.parse::<Ipv6Addr>().is_err() {
            return Err(InvalidAddress::NotIpv6(address));
        }
        if !rest.is_empty() && !rest.starts_with(':') {
            return Err(InvalidAddress::TrailingText(rest));
        }
        return Ok((address, rest.strip_prefix(':')));
    }

    if text.parse::<Ipv6Addr>().is_ok() {
        return Ok((text, None));
    }
    match text.split_once(':') {
        Some((_, port)) if port.contains(':') => Err(InvalidAddress::TooManyColons(text)),
        Some((name, port)) => Ok((name, Some(port))),
        None => Ok((text, None)),
    }
}

/// Returns whether `text` can be a DNS name or an IPv4 address.
pub(super) fn is_plain_host_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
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
            ("oss1:", Err(InvalidAddress::Port(""))),
            ("oss1:x", Err(InvalidAddress::Port("x"))),
            ("oss1:65536", Err(InvalidAddress::Port("65536"))),
            ("oss1:0", Err(InvalidAddress::Port("0"))),
            ("a:b:c", Err(InvalidAddress::TooManyColons("a:b:c"))),
            ("[::1", Err(InvalidAddress::UnclosedBracket)),
            ("[oss1]:8000", Err(InvalidAddress::NotIpv6("oss1"))),
            ("[::1]8000", Err(InvalidAddress::TrailingText("8000"))),
            (":8000", Err(InvalidAddress::Name(""))),
            ("a b", Err(InvalidAddress::Name("a b"))),
            ("../x", Err(InvalidAddress::Name("../x"))),
        ];
        for (text, expected) in table {
            assert_eq!(split(text), expected, "{text}");
        }
    }
}
