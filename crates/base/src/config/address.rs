//! The address on which an HTTP server listens, as written in options and configuration files.

/// The text is not an address on which a server can listen.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not `none`, PORT or ADDRESS:PORT ([ADDRESS]:PORT for IPv6)")]
pub struct InvalidListenAddress {
    pub text: String,
}

/// Parses `PORT`, `ADDRESS:PORT` or `none`. A port alone means the loopback address, so other addresses must
/// be explicit. Returns `None` for `none`.
pub fn parse_listen_address(value: &str) -> Result<Option<String>, InvalidListenAddress> {
    if value.eq_ignore_ascii_case("none") {
        return Ok(None);
    }
    if let Ok(port) = value.parse::<u16>() {
        return Ok(Some(format!("127.0.0.1:{port}")));
    }
    if !is_host_and_port(value) {
        return Err(InvalidListenAddress { text: value.to_owned() });
    }
    Ok(Some(value.to_owned()))
}

/// Returns whether `value` is `HOST:PORT`, or `[ADDRESS]:PORT` for IPv6.
pub fn is_host_and_port(value: &str) -> bool {
    value.rsplit_once(':').is_some_and(|(host, port)| {
        let bracketed = host.starts_with('[') && host.ends_with(']');
        !host.is_empty() && port.parse::<u16>().is_ok() && (bracketed || !host.contains(':'))
    })
}
