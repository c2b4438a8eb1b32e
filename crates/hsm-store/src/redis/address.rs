//! Addresses and URLs of redis servers.

use std::fmt;
use std::path::PathBuf;

use redis::{ConnectionAddr, IntoConnectionInfo};

/// The address of a redis server or a Sentinel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    Tcp { host: String, port: u16 },
    Unix(PathBuf),
}

impl Address {
    /// Selects a Unix socket if `host` is an absolute path, and TCP otherwise.
    pub fn new(host: &str, port: u16) -> Self {
        if host.starts_with('/') {
            Self::Unix(host.into())
        } else {
            Self::Tcp { host: host.to_owned(), port }
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { host, port } if host.contains(':') => write!(f, "[{host}]:{port}"),
            Self::Tcp { host, port } => write!(f, "{host}:{port}"),
            Self::Unix(path) => write!(f, "{}", path.display()),
        }
    }
}

const URL_FORM: &str = "expected redis://[USER@]HOST[:PORT][/DATABASE], or rediss://... for TLS";

/// A defect of a URL. No message quotes the URL, which may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    #[error("the URL is not valid; {URL_FORM}")]
    Invalid,
    #[error(
        "the URL contains a password, which would appear in logs; remove it, and put it in the file that \
         `redis_password_file` names"
    )]
    HasPassword,
    #[error("options after `?` or `#` are not supported in the URL; {URL_FORM}")]
    HasOptions,
}

/// The parts of `redis://[USER@]HOST[:PORT][/DATABASE]`, or of the same URL with `rediss://` for TLS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    pub host: String,
    pub port: Option<u16>,
    pub user: Option<String>,
    pub database: u32,
    pub tls: bool,
}

impl Url {
    /// Parses a URL.
    ///
    /// # Errors
    /// Also rejects a URL with a password, because configuration values appear in logs and process lists.
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        let url = redis::parse_redis_url(text).ok_or(UrlError::Invalid)?;
        if !matches!(url.scheme(), "redis" | "rediss") {
            return Err(UrlError::Invalid);
        }
        if url.password().is_some() {
            return Err(UrlError::HasPassword);
        }
        if url.query().is_some() || url.fragment().is_some() {
            return Err(UrlError::HasOptions);
        }

        // Read the port first, because the conversion replaces a missing one with the default.
        let port = url.port();
        let info = url.into_connection_info().map_err(|_| UrlError::Invalid)?;
        let (host, tls) = match info.addr() {
            ConnectionAddr::Tcp(host, _) => (host.clone(), false),
            ConnectionAddr::TcpTls { host, .. } => (host.clone(), true),
            _ => return Err(UrlError::Invalid),
        };
        if host.is_empty() {
            return Err(UrlError::Invalid);
        }

        let settings = info.redis_settings();
        let database = u32::try_from(settings.db()).map_err(|_| UrlError::Invalid)?;
        Ok(Self { host, port, user: settings.username().map(str::to_owned), database, tls })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_split_into_their_parts() {
        let cases = [
            ("redis://h", ("h", None, None, 0, false)),
            ("rediss://h.example:6380/", ("h.example", Some(6380), None, 0, true)),
            ("REDIS://hsm%201@10.0.0.1:6379/3", ("10.0.0.1", Some(6379), Some("hsm 1"), 3, false)),
            ("redis://[::1]:7", ("::1", Some(7), None, 0, false)),
        ];
        for (text, want) in cases {
            let url = Url::parse(text).unwrap();
            assert_eq!((url.host.as_str(), url.port, url.user.as_deref(), url.database, url.tls), want);
        }
    }

    #[test]
    fn invalid_urls_are_rejected_without_being_quoted() {
        let cases = [
            ("redis://:secret@h", "`redis_password_file`"),
            ("rediss://user:secret@h", "`redis_password_file`"),
            ("redis://user:secret@h:99999", "not valid"),
            ("redis://h?pass=secret", "not supported"),
            ("rediss://h/#insecure", "not supported"),
            ("unix:///socket?pass=secret", "not valid"),
            ("http://h", "not valid"),
            ("redis://", "not valid"),
            ("redis://h/-1", "not valid"),
            ("redis://h/x", "not valid"),
        ];
        for (text, want) in cases {
            let error = Url::parse(text).unwrap_err().to_string();
            assert!(error.contains(want) && !error.contains("secret"), "{text}: {error}");
        }
    }
}
