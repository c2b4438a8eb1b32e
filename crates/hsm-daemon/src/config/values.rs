//! Parsers for the values whose types belong to the daemon. The table of keys passes them on as text.

use std::collections::BTreeSet;
use std::path::PathBuf;

use coordinatool_base::config::parse_number;
use coordinatool_base::config::suggest::did_you_mean;
use coordinatool_config::InvalidValue;
use coordinatool_config::keys::INT_MAX;
use coordinatool_hsm_core::config::{HostChoice, HostMapping};
use coordinatool_http::local_socket;

use super::{StoreKind, ValueError};
use crate::config::movers;
use crate::reconcile;

/// Normalizes a list of hosts to comma-separated form. As for clients, spaces also separate hosts.
pub(super) fn hosts(value: &str) -> Result<String, ValueError> {
    let names: Vec<_> = value.split([',', ' ', '\t']).filter(|name| !name.is_empty()).collect();
    if names.is_empty() { Err(ValueError::Empty) } else { Ok(names.join(",")) }
}

pub(super) fn absolute(value: &str) -> Result<PathBuf, InvalidValue> {
    if value.starts_with('/') { Ok(value.into()) } else { Err(InvalidValue::RelativePath(value.to_owned())) }
}

/// Returns the prefix `NAME=` that identifies a hint in a request's data. A trailing `=` in `name` is
/// accepted because users write it, although the C coordinatool adds its own.
pub(super) fn hint_prefix(name: &str) -> Option<String> {
    let name = name.strip_suffix('=').unwrap_or(name);
    if name.is_empty() || name.contains([',', '=']) {
        return None;
    }
    Some(format!("{name}="))
}

pub(super) fn adopt(value: &str) -> Result<reconcile::AdoptionScope, ValueError> {
    match value.to_ascii_lowercase().as_str() {
        "own" => Ok(reconcile::AdoptionScope::Own),
        "all" => Ok(reconcile::AdoptionScope::All),
        "none" => Ok(reconcile::AdoptionScope::None),
        _ => Err(ValueError::not_one_of(value, "own, all, none")),
    }
}

/// Splits a command into words with shell quoting rules. The command is later run without a shell. An empty
/// value gives no words.
pub(super) fn command(value: &str) -> Result<Vec<String>, ValueError> {
    shlex::split(value).ok_or_else(|| ValueError::UnclosedQuote(value.to_owned()))
}

pub(super) fn api_socket(value: &str) -> Result<local_socket::Place, ValueError> {
    if value.eq_ignore_ascii_case("none") {
        return Ok(local_socket::Place::Off);
    }
    if !value.starts_with('/') {
        return Err(ValueError::neither(value, "`none`", "an absolute path"));
    }
    Ok(local_socket::Place::Path(PathBuf::from(value)))
}

pub(super) fn store(value: &str) -> Result<StoreKind, ValueError> {
    match value.to_ascii_lowercase().as_str() {
        "redis" => Ok(StoreKind::Redis),
        "embedded" => Ok(StoreKind::Embedded),
        "none" => Ok(StoreKind::None),
        other => {
            let suggestion = did_you_mean(other, ["redis", "embedded", "none"]);
            Err(ValueError::UnknownStore { value: value.to_owned(), suggestion })
        }
    }
}

pub(super) fn fsname(value: &str) -> Result<String, ValueError> {
    let has_valid_characters = value.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-');
    if value.is_empty() || value.len() > lustreapi_sys::abi::LUSTRE_MAXFSNAME || !has_valid_characters {
        return Err(ValueError::InvalidFsname(value.to_owned()));
    }
    Ok(value.to_owned())
}

/// Splits `text` into its first word and the remainder.
fn first_word(text: &str) -> Option<(&str, &str)> {
    let text = text.trim_start();
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (!word.is_empty()).then_some((word, rest))
}

/// Parses `TAG HOST...`.
pub(super) fn host_mapping(value: &str) -> Result<HostMapping, ValueError> {
    let (tag, names) = first_word(value).ok_or(ValueError::Empty)?;

    // Drop duplicate hosts. In the C coordinatool, a duplicate only doubles the chance that the random search
    // for a host starts at that host.
    let (mut hosts, mut seen) = (movers::names(names)?, BTreeSet::new());
    hosts.retain(|host| seen.insert(host.clone()));
    Ok(HostMapping { tag: tag.to_owned(), hosts, choice: HostChoice::Any })
}

/// Parses `TAG N HOST...`.
pub(super) fn hashed_host_mapping(value: &str) -> Result<HostMapping, ValueError> {
    let (tag, rest) = first_word(value).ok_or(ValueError::Empty)?;
    let (count, names) = first_word(rest).ok_or_else(|| ValueError::NoHashCount(value.to_owned()))?;
    let count = parse_number(count, 0, INT_MAX).map_err(|error| {
        let advice = "expected TAG N HOST... (with N = 0, movers see the original value, not its hash)";
        ValueError::with_advice(ValueError::in_part("hash count", error), advice)
    })?;

    let choice = HostChoice::Hash { modulus: (count > 0).then_some(count) };
    Ok(HostMapping { tag: tag.to_owned(), hosts: movers::names(names)?, choice })
}
