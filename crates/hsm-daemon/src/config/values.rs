//! Parsers for configuration values.

use std::path::PathBuf;
use std::time::Duration;

use coordinatool_base::config::parse_int;
use coordinatool_base::config::suggest::did_you_mean;
use coordinatool_hsm_core::config::{HostChoice, HostMapping};
use coordinatool_http::local_socket;

use super::StoreKind;
use crate::config::movers;
use crate::reconcile;

/// `INT_MAX` in C.
pub(super) const INT_MAX: u64 = i32::MAX as u64;

/// Normalizes a list of hosts to comma-separated form. As for clients, spaces also separate hosts.
pub(super) fn hosts(value: &str) -> Result<String, String> {
    let names = value.split([',', ' ', '\t']).filter(|name| !name.is_empty());
    text(&names.collect::<Vec<_>>().join(","))
}

pub(super) fn text(value: &str) -> Result<String, String> {
    if value.is_empty() { Err("must not be empty".to_owned()) } else { Ok(value.to_owned()) }
}

pub(crate) fn absolute(value: &str) -> Result<PathBuf, String> {
    if value.starts_with('/') { Ok(value.into()) } else { Err(format!("`{value}` is not an absolute path")) }
}

/// Parses whole seconds, up to `INT_MAX` (68 years).
pub(super) fn seconds(value: &str) -> Result<Duration, String> {
    parse_int(value, 0, INT_MAX).map(Duration::from_secs)
}

/// Returns the prefix `NAME=` that identifies a hint in a request's data. A trailing `=` in `name` is
/// accepted because users write it, although the C coordinatool adds its own.
pub(super) fn hint_prefix(name: &str) -> Option<String> {
    let name = name.strip_suffix('=').unwrap_or(name);
    (!name.is_empty() && !name.contains([',', '='])).then(|| format!("{name}="))
}

pub(super) fn at_least(value: u32, min: u32) -> Result<usize, String> {
    if value < min { Err(format!("`{value}` is less than the minimum of {min}")) } else { Ok(value as usize) }
}

pub(super) fn adopt(value: &str) -> Result<reconcile::Whose, String> {
    match value.to_ascii_lowercase().as_str() {
        "own" => Ok(reconcile::Whose::Own),
        "all" => Ok(reconcile::Whose::All),
        "none" => Ok(reconcile::Whose::None),
        _ => Err(format!("`{value}` is not one of own, all, none")),
    }
}

/// Splits a command into words with shell quoting rules. The command is later run without a shell. An empty
/// value gives no words.
pub(super) fn command(value: &str) -> Result<Vec<String>, String> {
    shlex::split(value).ok_or_else(|| format!("`{value}` has an unclosed quote"))
}

pub(super) fn api_socket(value: &str) -> Result<local_socket::Place, String> {
    if value.eq_ignore_ascii_case("none") {
        return Ok(local_socket::Place::Off);
    }
    if !value.starts_with('/') {
        return Err(format!("`{value}` is neither `none` nor an absolute path"));
    }
    Ok(local_socket::Place::Path(PathBuf::from(value)))
}

pub(super) fn store(value: &str) -> Result<StoreKind, String> {
    match value.to_ascii_lowercase().as_str() {
        "redis" => Ok(StoreKind::Redis),
        "embedded" => Ok(StoreKind::Embedded),
        "none" => Ok(StoreKind::None),
        other => {
            let hint = did_you_mean(other, ["redis", "embedded", "none"]);
            Err(format!("`{value}` is not a store type; expected redis, embedded or none{hint}"))
        }
    }
}

pub(super) fn fsname(value: &str) -> Result<String, String> {
    let max = lustreapi_sys::abi::LUSTRE_MAXFSNAME;
    let good = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    if value.is_empty() || value.len() > max || !value.chars().all(good) {
        return Err(format!(
            "`{value}` is not a valid file system name; expected 1 to {max} letters, digits, `_` \
                 or `-`"
        ));
    }
    Ok(value.to_owned())
}

/// Splits `text` into its first word and the remainder.
fn first_word(text: &str) -> Option<(&str, &str)> {
    let text = text.trim_start();
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (!word.is_empty()).then_some((word, rest))
}

/// Parses `TAG HOST...`, or `TAG N HOST...` if `hashed`. Returns `None` if there is no host; the C
/// coordinatool also skips such a line.
pub(super) fn host_mapping(value: &str, hashed: bool) -> Result<Option<HostMapping>, String> {
    let (tag, mut rest) = first_word(value).ok_or("must not be empty")?;
    let choice = if hashed {
        let (count, hosts) =
            first_word(rest).ok_or_else(|| format!("`{value}` has no hash count; expected TAG N HOST..."))?;
        let text = |error| {
            format!("hash count: {error}; expected TAG N HOST... (with N = 0 the tag's value is not changed)")
        };
        let count = parse_int(count, 0, INT_MAX).map_err(text)?;
        rest = hosts;
        HostChoice::Hash { modulus: (count > 0).then_some(count) }
    } else {
        HostChoice::Any
    };
    let mut hosts: Vec<String> = Vec::new();
    for host in movers::names(rest)? {
        // Drop duplicates. In the C coordinatool they only double a host's chance of being the random
        // starting point.
        if hashed || !hosts.contains(&host) {
            hosts.push(host);
        }
    }
    Ok((!hosts.is_empty()).then_some(HostMapping { tag: tag.to_owned(), hosts, choice }))
}
