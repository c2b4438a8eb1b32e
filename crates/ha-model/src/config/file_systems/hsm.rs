//! Parses the keys `hsm` and `hsm_wait` of a file system.

use std::net::Ipv6Addr;
use std::time::Duration;

use coordinatool_base::sockets::{DIRECTORY, HSM_PREFIX};
use coordinatool_yaml::{Field, Reader};

use crate::config::host::is_plain_host_name;
use crate::hsm::{Hsm, HsmAddress};

const DEFAULT_PORT: u16 = 5125;
const DEFAULT_WAIT: Duration = Duration::from_secs(300);
const MIN_WAIT: Duration = Duration::from_secs(1);

pub(super) fn read(reader: &mut Reader, system: &Field<'_>, name: &str) -> Option<Hsm> {
    let hsm = system.get("hsm");
    let wait = system.get("hsm_wait");
    if hsm.node.is_none() {
        if wait.node.is_some() {
            reader.error(&wait.at, "`hsm_wait` requires `hsm`");
        }
        return None;
    }

    let daemons = daemons(reader, &hsm, name);
    Some(Hsm { daemons, wait: reader.duration(&wait, MIN_WAIT).unwrap_or(DEFAULT_WAIT) })
}

fn daemons(reader: &mut Reader, field: &Field<'_>, file_system: &str) -> Vec<HsmAddress> {
    let texts = reader.one_or_more(field);
    if texts.is_empty() {
        reader.error(&field.at, "at least one HSM daemon is required");
    }

    let mut daemons = Vec::new();
    for (at, text) in texts {
        match address(&text, file_system) {
            Some(address) => daemons.push(address),
            None => {
                let hint = "use `local`, HOST, HOST:PORT or the absolute path of a socket".to_owned();
                reader.error_with_hint(&at, format!("{text:?} is not the address of an HSM daemon"), hint);
            }
        }
    }
    daemons
}

fn address(text: &str, file_system: &str) -> Option<HsmAddress> {
    if text == "local" {
        return Some(HsmAddress::Socket(format!("{DIRECTORY}/{HSM_PREFIX}{file_system}.sock")));
    }
    if text.starts_with('/') {
        return if text.contains(char::is_control) {
            None
        } else {
            Some(HsmAddress::Socket(text.to_owned()))
        };
    }

    // Try an IPv6 address first, because its last colon does not start a port.
    if let Some(host) = ipv6_address(text) {
        return Some(HsmAddress::Host(host, DEFAULT_PORT));
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port != 0)?),
        None => (text, DEFAULT_PORT),
    };
    let host = if is_plain_host_name(host) { host.to_owned() } else { ipv6_address(host)? };
    Some(HsmAddress::Host(host, port))
}

/// Normalizes an IPv6 address, which may be in brackets.
fn ipv6_address(text: &str) -> Option<String> {
    text.trim_matches(['[', ']']).parse::<Ipv6Addr>().ok().map(|address| address.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{difference, load};

    #[test]
    fn addresses_are_parsed() {
        for (text, expected) in [
            ("local", Some("/run/coordinatool/hsm-fs.sock")),
            ("/srv/api.sock", Some("/srv/api.sock")),
            ("hsm1", Some("hsm1 port 5125")),
            ("hsm1.example:7", Some("hsm1.example port 7")),
            ("fd00::1", Some("fd00::1 port 5125")),
            ("[fd00::1]:7", Some("fd00::1 port 7")),
            ("", None),
            ("hsm1:0", None),
            ("hsm1,hsm2", None),
            ("https://hsm1", None),
            ("run/api.sock", None),
        ] {
            assert_eq!(address(text, "fs").map(|found| found.to_string()).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn the_keys_are_checked_and_compared() {
        let with = |keys: &str| {
            let targets = "targets: [{name: MDT0000, mgs: true, device: /dev/mapper/m, hosts: [a]}]";
            let text = format!("hosts: [{{hostname: a}}]\nfile_systems: [{{name: fs, {keys} {targets}}}]");
            load(&text, "f").map(|loaded| loaded.config).map_err(|problems| problems[0].message.clone())
        };
        assert_eq!(
            difference(&with("").unwrap(), &with("hsm: [a, b], hsm_wait: 1m,").unwrap()),
            ["~ file system fs: hsm (nothing) -> a port 5125, b port 5125 (hsm_wait 1m)"]
        );
        assert_eq!(with("hsm_wait: 1m,").unwrap_err(), "`hsm_wait` requires `hsm`");
        assert_eq!(with("hsm: [],").unwrap_err(), "at least one HSM daemon is required");
    }
}
