//! Values that take more than one word to check.

use std::path::PathBuf;
use std::time::Duration;

use coordinatool_base::config::parse_int;
use coordinatool_base::config::suggest::did_you_mean;
use coordinatool_hsm_core::config::{HostChoice, HostMapping};
use coordinatool_http::local_socket;

use super::StoreKind;
use crate::config::movers;
use crate::reconcile;

/// The largest `int` of C.
pub(super) const INT_MAX: u64 = i32::MAX as u64;

/// Hosts to listen on, separated by commas. Blanks separate them as well, as for clients.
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

/// Whole seconds, at most 68 years.
pub(super) fn seconds(value: &str) -> Result<Duration, String> {
    parse_int(value, 0, INT_MAX).map(Duration::from_secs)
}

/// `NAME=`, which finds a hint in the data of a request. C adds the `=` itself; people write it all the same.
pub(super) fn hint_prefix(name: &str) -> Option<String> {
    let name = name.strip_suffix('=').unwrap_or(name);
    (!name.is_empty() && !name.contains([',', '='])).then(|| format!("{name}="))
}

pub(super) fn at_least(value: u32, min: u32) -> Result<usize, String> {
    if value < min { Err(format!("`{value}` is less than {min}")) } else { Ok(value as usize) }
}

pub(super) fn adopt(value: &str) -> Result<reconcile::Whose, String> {
    match value.to_ascii_lowercase().as_str() {
        "own" => Ok(reconcile::Whose::Own),
        "all" => Ok(reconcile::Whose::All),
        "none" => Ok(reconcile::Whose::None),
        _ => Err(format!("`{value}` is not one of own, all, none")),
    }
}

/// Words of a command that is run without a shell, quoted as in one. None for nothing.
pub(super) fn command(value: &str) -> Result<Vec<String>, String> {
    shlex::split(value).ok_or_else(|| format!("`{value}` has a quote that is not closed"))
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
            Err(format!("`{value}` is not a store: redis, embedded or none{hint}"))
        }
    }
}

pub(super) fn fsname(value: &str) -> Result<String, String> {
    let max = lustreapi_sys::abi::LUSTRE_MAXFSNAME;
    let good = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    if value.is_empty() || value.len() > max || !value.chars().all(good) {
        return Err(format!(
            "`{value}` is not the name of a file system: 1 to {max} letters, digits, `_` or `-`"
        ));
    }
    Ok(value.to_owned())
}

/// The first word, and what follows it.
fn first_word(text: &str) -> Option<(&str, &str)> {
    let text = text.trim_start();
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (!word.is_empty()).then_some((word, rest))
}

/// `TAG HOST...`, or `TAG N HOST...` when hashed. `None` when there is no host, which C skips.
pub(super) fn host_mapping(value: &str, hashed: bool) -> Result<Option<HostMapping>, String> {
    let (tag, mut rest) = first_word(value).ok_or("must not be empty")?;
    let choice = if hashed {
        let (count, hosts) =
            first_word(rest).ok_or_else(|| format!("`{value}` lacks the hash count: TAG N HOST..."))?;
        let text = |error| format!("hash count: {error} (0 keeps the value): TAG N HOST...");
        let count = parse_int(count, 0, INT_MAX).map_err(text)?;
        rest = hosts;
        HostChoice::Hash { modulus: (count > 0).then_some(count) }
    } else {
        HostChoice::Any
    };
    let mut hosts: Vec<String> = Vec::new();
    for host in movers::names(rest)? {
        // A host named twice would only weigh double in C's random start.
        if hashed || !hosts.contains(&host) {
            hosts.push(host);
        }
    }
    Ok((!hosts.is_empty()).then_some(HostMapping { tag: tag.to_owned(), hosts, choice }))
}
