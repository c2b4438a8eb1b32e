//! Parses the URL of a PostgreSQL database. No error quotes the URL, because it can contain a password.

use std::net::IpAddr;
use std::path::PathBuf;

use percent_encoding::percent_decode_str;
use postgres::Config;
use postgres::config::{Host, SslMode};

#[derive(Debug)]
pub struct Url {
    /// Its SSL mode is `Require` or `Disable`, so a connection never falls back to plain text.
    pub config: Config,
    /// The authorities that may sign the server's certificate. `None` selects those of the system.
    pub root_certificates: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
pub enum InvalidUrl {
    #[error("expected one URL of the form postgresql://USER:PASSWORD@HOST/DATABASE")]
    Syntax,
    #[error("write `@` in a name or password as %40, and `?` as %3F")]
    UnescapedCharacter,
    #[error("`sslmode` is given twice")]
    RepeatedSslMode,
    #[error("`sslmode` must be `verify-full` or `disable`")]
    UnsupportedSslMode,
    #[error("the URL has no host; for a local socket, add `?host=/run/postgresql`")]
    NoHost,
    #[error("{}", super::explain(.0))]
    Rejected(#[from] postgres::Error),
}

impl Url {
    /// Accepts one URL with at least one host. Without `sslmode`, TLS is required if the URL has
    /// `sslrootcert` or a host that is not local. `sslrootcert=system` selects the system's certificate
    /// authorities.
    pub fn parse(text: &str) -> Result<Self, InvalidUrl> {
        // The text is a whole file, which an editor may have given a byte order mark.
        let text = text.trim_start_matches('\u{feff}').trim();
        let has_scheme = text.starts_with("postgresql://") || text.starts_with("postgres://");
        if !has_scheme || text.contains(char::is_whitespace) {
            return Err(InvalidUrl::Syntax);
        }

        // With a second `@`, a part of the password would be taken for a host or an option, and appear in the
        // log.
        let (address, query) = text.split_once('?').unwrap_or((text, ""));
        if address.matches('@').count() > 1 || query.contains('@') {
            return Err(InvalidUrl::UnescapedCharacter);
        }

        // The client library does not support all TLS options, so remove `sslmode` and `sslrootcert` before
        // it parses the URL.
        let Options { ssl_mode, root_certificates, others } = Options::parse(query)?;
        let mut config: Config = format!("{address}?{}", others.join("&")).parse()?;
        if config.get_hosts().is_empty() {
            return Err(InvalidUrl::NoHost);
        }

        // Without `sslmode`, only a connection within this host is unencrypted.
        let needs_tls = root_certificates.is_some() || !is_local(&config);
        config.ssl_mode(ssl_mode.unwrap_or(if needs_tls { SslMode::Require } else { SslMode::Disable }));
        let root_certificates = root_certificates.filter(|path| path != "system").map(PathBuf::from);
        Ok(Self { config, root_certificates })
    }
}

/// The options of a URL. The client library supports neither `sslrootcert` nor the values of `sslmode` that
/// verify a certificate. Only the options in `others` are therefore passed to it.
#[derive(Default)]
struct Options<'a> {
    ssl_mode: Option<SslMode>,
    root_certificates: Option<String>,
    others: Vec<&'a str>,
}

impl<'a> Options<'a> {
    fn parse(query: &'a str) -> Result<Self, InvalidUrl> {
        let mut options = Self::default();
        for option in query.split('&') {
            let (key, value) = option.split_once('=').unwrap_or((option, ""));
            let value = percent_decode_str(value).decode_utf8_lossy();
            match &*percent_decode_str(key).decode_utf8_lossy() {
                "sslmode" if options.ssl_mode.is_some() => return Err(InvalidUrl::RepeatedSslMode),
                "sslmode" => options.ssl_mode = Some(parse_mode(&value)?),
                "sslrootcert" => options.root_certificates = Some(value.into_owned()),
                _ => options.others.push(option),
            }
        }
        Ok(options)
    }
}

fn parse_mode(text: &str) -> Result<SslMode, InvalidUrl> {
    match text {
        "disable" => Ok(SslMode::Disable),
        "require" | "verify-ca" | "verify-full" => Ok(SslMode::Require),
        _ => Err(InvalidUrl::UnsupportedSslMode),
    }
}

fn is_local(config: &Config) -> bool {
    config.get_hostaddrs().iter().all(IpAddr::is_loopback)
        && config.get_hosts().iter().all(|host| match host {
            Host::Unix(_) => true,
            Host::Tcp(name) => name == "localhost" || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()),
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_servers_default_to_plain_text() {
        for (url, mode) in [
            ("postgresql://db/index", SslMode::Require),
            ("postgresql://localhost,db/index", SslMode::Require),
            ("postgresql://localhost/index?hostaddr=192.0.2.1", SslMode::Require),
            ("postgresql://localhost/index?sslrootcert=system", SslMode::Require),
            ("postgresql://localhost/index?ssl%6dode=verify-ca", SslMode::Require),
            ("postgresql://db/index?sslmode=disable&port=5433", SslMode::Disable),
            ("\u{feff}postgres://[::1]/index\r\n", SslMode::Disable),
            ("postgresql:///index?host=/run/postgresql", SslMode::Disable),
        ] {
            assert_eq!(Url::parse(url).unwrap().config.get_ssl_mode(), mode, "{url}");
        }
    }

    #[test]
    fn errors_give_the_cause_but_not_the_password() {
        for (url, cause) in [
            ("host=db password=secret", "expected one URL"),
            ("postgresql://me:a@secret@db/index", "%40"),
            ("postgresql://me:a?secret=@db/index", "%3F"),
            ("postgresql://me:secret@db/index?sslmode=prefer", "must be"),
            ("postgresql://me:secret@db/index?sslmode=require&sslmode=disable", "twice"),
            ("postgresql://me:secret@db/index?sslmod=require", "sslmod"),
            ("postgresql://me:secret@/index", "no host"),
        ] {
            let error = Url::parse(url).unwrap_err().to_string();
            assert!(error.contains(cause) && !error.contains("secret"), "{url}: {error}");
        }
    }
}
