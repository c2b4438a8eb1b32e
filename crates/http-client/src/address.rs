//! Server addresses and request paths.

use std::net::{Ipv6Addr, SocketAddr};

use rustls::pki_types::ServerName;

/// The default port of the HSM daemon's API.
pub const HSM_PORT: u16 = 5125;
/// The default port of the HA manager's API.
pub const HA_PORT: u16 = 5126;

/// Parses `HOST`, `HOST:PORT` or `[ADDRESS]:PORT`.
pub fn split(server: &str, default_port: u16) -> Option<(ServerName<'static>, u16)> {
    if let Ok(address) = server.parse::<SocketAddr>() {
        return Some((address.ip().into(), address.port()));
    }
    if let Ok(address) = server.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        return Some((address.into(), default_port));
    }
    let (host, port) = match server.split_once(':') {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (server, default_port),
    };
    Some((host.to_owned().try_into().ok()?, port))
}

/// Percent-encodes a name for use as one segment of a path.
pub fn segment(name: &str) -> String {
    let mut text = String::with_capacity(name.len());
    for byte in name.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => {
                text.push(char::from(byte))
            }
            _ => text.push_str(&format!("%{byte:02X}")),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_and_ports() {
        let read = |text| split(text, 1).map(|(host, port)| format!("{} {port}", host.to_str()));
        for (text, wanted) in [
            ("a.b", "a.b 1"),
            ("a:2", "a 2"),
            ("10.0.0.1", "10.0.0.1 1"),
            ("::1", "::1 1"),
            ("[::1]", "::1 1"),
            ("[::1]:2", "::1 2"),
        ] {
            assert_eq!(read(text).as_deref(), Some(wanted));
        }
        assert_eq!(["", "a:", "a:b", "https://a", "a b"].map(read), [const { None }; 5]);
    }

    #[test]
    fn names_are_escaped() {
        assert_eq!(segment("tank/ost 1"), "tank%2Fost%201");
        assert_eq!(segment("ost-0.a_b~"), "ost-0.a_b~");
        assert_eq!(segment("ä?#"), "%C3%A4%3F%23");
    }
}
