//! The TLS settings of movers and clients.

use std::fs::File;
use std::path::PathBuf;

use super::client::{Credentials, server_name};
use super::protocol::DEFAULT_TLS_PORT;

/// The values of the TLS configuration keys that movers and clients read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientSettings {
    /// Whether to use TLS.
    pub tls: bool,
    /// The daemon's TLS port.
    pub port: String,
    /// The name in the daemon's certificate, if it differs from the configured host.
    pub server_name: Option<String>,
    authority: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
    psk: Option<PathBuf>,
    psk_admin: Option<PathBuf>,
    psk_read_only: Option<PathBuf>,
}

impl Default for ClientSettings {
    fn default() -> Self {
        Self {
            tls: false,
            port: DEFAULT_TLS_PORT.to_owned(),
            server_name: None,
            authority: None,
            certificate: None,
            key: None,
            psk: None,
            psk_admin: None,
            psk_read_only: None,
        }
    }
}

/// Selects which pre-shared key to use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PskChoice {
    /// Use the movers' key, `psk_file`.
    Mover,
    /// Use the most privileged key whose file is readable.
    Anybody,
}

/// The reason why a value of a TLS key is invalid.
#[derive(Debug, thiserror::Error)]
enum InvalidValue {
    #[error("`{0}` is neither `on` nor `off`")]
    Switch(String),
    #[error("the port must not be empty")]
    EmptyPort,
    #[error("`{0}` is not an absolute path")]
    RelativePath(String),
}

impl ClientSettings {
    /// Applies the value of a configuration key. Returns `None` if the key is not a TLS setting.
    pub fn set(&mut self, key: &str, value: &str) -> Option<Result<(), String>> {
        let result = match key {
            "tls" => parse_on_or_off(value).map(|is_on| self.tls = is_on),
            "tls_port" if value.is_empty() => Err(InvalidValue::EmptyPort),
            "tls_port" => {
                value.clone_into(&mut self.port);
                Ok(())
            }
            "tls_server_name" if value.is_empty() => {
                self.server_name = None;
                Ok(())
            }
            "tls_server_name" => {
                self.server_name = Some(value.to_owned());
                return Some(server_name(value).map(drop));
            }
            _ => {
                let setting = self.path_setting(key)?;
                parse_path(value).map(|path| *setting = path)
            }
        };

        Some(result.map_err(|error| error.to_string()))
    }

    /// Returns the setting for a key whose value is a path.
    fn path_setting(&mut self, key: &str) -> Option<&mut Option<PathBuf>> {
        match key {
            "tls_ca" => Some(&mut self.authority),
            "tls_cert" => Some(&mut self.certificate),
            "tls_key" => Some(&mut self.key),
            "psk_file" => Some(&mut self.psk),
            "psk_admin_file" => Some(&mut self.psk_admin),
            "psk_read_only_file" => Some(&mut self.psk_read_only),
            _ => None,
        }
    }

    /// Returns the credentials to use, or `None` if TLS is off. A certificate takes precedence over
    /// pre-shared keys. `choice` only selects among the pre-shared keys: the movers' key, or the most
    /// privileged one that is readable.
    ///
    /// # Errors
    /// The message lists the missing configuration keys.
    pub fn credentials(&self, choice: PskChoice) -> Result<Option<Credentials>, String> {
        if !self.tls {
            return Ok(None);
        }

        let certificate_keys =
            [("tls_ca", &self.authority), ("tls_cert", &self.certificate), ("tls_key", &self.key)];
        if let [Some(authority), Some(certificate), Some(key)] =
            certificate_keys.map(|(_, path)| path.clone())
        {
            return Ok(Some(Credentials::Certificate { authority, certificate, key }));
        }

        // It is a mistake to set only one or two of `tls_ca`, `tls_cert` and `tls_key`. Report it, even if a
        // pre-shared key could be used instead.
        let missing: Vec<&str> =
            certificate_keys.iter().filter(|(_, path)| path.is_none()).map(|(key, _)| *key).collect();
        if missing.len() < certificate_keys.len() {
            return Err(format!(
                "`tls on`: a certificate needs tls_ca, tls_cert and tls_key; missing: {}",
                missing.join(", ")
            ));
        }

        match self.psk_file(choice) {
            Some(path) => Ok(Some(Credentials::Key(path.clone()))),
            None => Err("`tls on` needs tls_ca, tls_cert and tls_key, or psk_file".to_owned()),
        }
    }

    fn psk_file(&self, choice: PskChoice) -> Option<&PathBuf> {
        if choice == PskChoice::Mover {
            return self.psk.as_ref();
        }
        let mut by_privilege = [&self.psk_admin, &self.psk, &self.psk_read_only].into_iter().flatten();
        let readable = by_privilege.clone().find(|path| File::open(path).is_ok());
        // If no file is readable, return the first one, so that loading it reports the error.
        readable.or_else(|| by_privilege.next())
    }
}

fn parse_on_or_off(value: &str) -> Result<bool, InvalidValue> {
    match value.to_ascii_lowercase().as_str() {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err(InvalidValue::Switch(value.to_owned())),
    }
}

/// An empty value gives `None`, so that it can unset a path from the configuration file.
fn parse_path(value: &str) -> Result<Option<PathBuf>, InvalidValue> {
    if value.is_empty() {
        Ok(None)
    } else if value.starts_with('/') {
        Ok(Some(value.into()))
    } else {
        Err(InvalidValue::RelativePath(value.to_owned()))
    }
}
