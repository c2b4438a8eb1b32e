//! The `redis_*` configuration keys.

use std::path::PathBuf;

use coordinatool_config::keys::RedisKey;
use coordinatool_hsm_store::redis::{Address, TlsFiles, Url, validate_namespace};

use super::{Redis, Settings, ValueError};

const DEFAULT_SENTINEL_PORT: u16 = 26379;
/// The maximum number of Sentinels. There is a limit because each query takes one thread per Sentinel.
const MAX_SENTINELS: usize = 16;

/// The settings for Sentinels, TLS and the database number.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RedisAccess {
    /// If set, these replace the host and port of [`super::RedisServer`].
    pub sentinels: Option<RedisSentinels>,
    pub database: u32,
    pub tls: Option<TlsFiles>,
}

/// The Sentinels that report the redis master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RedisSentinels {
    pub addresses: Vec<Address>,
    /// The name under which the Sentinels monitor the master.
    pub master: String,
    pub user: Option<String>,
    pub password_file: Option<PathBuf>,
}

/// A combination of keys that cannot work.
#[derive(Debug)]
pub(super) struct Conflict {
    /// The key at which the error is reported.
    pub key: &'static str,
    pub kind: ConflictKind,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ConflictKind {
    #[error(
        "this key contradicts the URL in `redis_host`; remove this key, or the corresponding part of the \
         URL"
    )]
    DiffersFromUrl,
    #[error("the user in the URL needs `redis_password_file`")]
    UrlUserWithoutPassword,
    #[error("this key needs `{0}`")]
    Needs(&'static str),
    #[error("this key needs `redis_sentinel`, the list of Sentinels")]
    NeedsSentinels,
    #[error("this key needs `redis_master NAME`, with the name from the Sentinels' `sentinel monitor` line")]
    NeedsMaster,
    #[error("`off` contradicts the `rediss://` URL; remove one of them")]
    TlsOffWithTlsUrl,
    #[error("TLS is not available on a Unix socket; remove the `redis_tls` settings")]
    TlsOnUnixSocket,
}

impl ConflictKind {
    fn at(self, key: &'static str) -> Conflict {
        Conflict { key, kind: self }
    }
}

/// The keys parsed so far whose meaning depends on other keys.
#[derive(Debug, Default)]
pub(super) struct RedisKeys {
    /// The value of `redis_host`, if it is a URL.
    url: Option<Url>,
    port: Option<u16>,
    sentinels: Vec<Address>,
    /// Whether a Sentinel was given as a `rediss://` URL.
    sentinel_needs_tls: bool,
    master: Option<String>,
    sentinel_user: Option<String>,
    sentinel_password_file: Option<PathBuf>,
    tls: Option<bool>,
    ca: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
}

impl RedisKeys {
    pub(super) fn set(&mut self, key: RedisKey, settings: &mut Settings) -> Result<(), ValueError> {
        let server = &mut settings.redis_server;
        match key {
            RedisKey::Host(value) => self.set_host(&value, settings)?,
            RedisKey::Port(port) => self.port = Some(port),
            RedisKey::User(user) => server.user = Some(user),
            RedisKey::PasswordFile(path) => server.password_file = Some(path),
            RedisKey::Namespace(namespace) => {
                validate_namespace(&namespace)?;
                server.namespace = namespace;
            }

            RedisKey::Sentinel(list) => self.add_sentinels(&list)?,
            RedisKey::Master(name) => self.master = Some(name),
            RedisKey::SentinelUser(user) => self.sentinel_user = Some(user),
            RedisKey::SentinelPasswordFile(path) => self.sentinel_password_file = Some(path),

            RedisKey::Tls(is_on) => self.tls = Some(is_on),
            RedisKey::TlsCa(path) => self.ca = Some(path),
            RedisKey::TlsCert(path) => self.certificate = Some(path),
            RedisKey::TlsKey(path) => self.key = Some(path),
        }
        Ok(())
    }

    fn set_host(&mut self, value: &str, settings: &mut Settings) -> Result<(), ValueError> {
        self.url = None;
        if value.is_empty() || value == "\"\"" {
            settings.redis = Redis::Disabled;
            return Ok(());
        }

        settings.redis = Redis::Configured;
        if value.contains("://") {
            let url = Url::parse(value)?;
            settings.redis_server.host.clone_from(&url.host);
            self.url = Some(url);
            return Ok(());
        }

        if let Some((host, port)) = value.split_once(':')
            && port.parse::<u16>().is_ok()
        {
            return Err(ValueError::RedisHostWithPort { host: host.to_owned(), port: port.to_owned() });
        }
        settings.redis_server.host = value.to_owned();
        Ok(())
    }

    fn add_sentinels(&mut self, value: &str) -> Result<(), ValueError> {
        let entries: Vec<_> = value.split([',', ' ', '\t']).filter(|entry| !entry.is_empty()).collect();
        if entries.is_empty() {
            return Err(ValueError::Empty);
        }
        if value.contains('@') {
            return Err(ValueError::SentinelWithLogin);
        }

        for (number, entry) in (1..).zip(entries) {
            let url = parse_sentinel(entry).ok_or(ValueError::InvalidSentinel(number))?;
            self.sentinel_needs_tls |= url.tls;
            let address = Address::Tcp { host: url.host, port: url.port.unwrap_or(DEFAULT_SENTINEL_PORT) };
            if !self.sentinels.contains(&address) {
                self.sentinels.push(address);
            }
        }

        if self.sentinels.len() > MAX_SENTINELS {
            return Err(ValueError::TooMany { maximum: MAX_SENTINELS, things: "Sentinels" });
        }
        Ok(())
    }

    /// Combines the keys, and returns the errors and the warnings.
    pub(super) fn finish(self, settings: &mut Settings) -> (Vec<Conflict>, Vec<String>) {
        let mut warnings = Vec::new();
        if !self.sentinels.is_empty() && settings.redis != Redis::Unset {
            warnings
                .push("the address in `redis_host` is ignored, because `redis_sentinel` is set".to_owned());
        }
        let results = [self.apply_url(settings), self.apply_sentinels(settings), self.apply_tls(settings)];
        (results.into_iter().filter_map(Result::err).collect(), warnings)
    }

    fn apply_url(&self, settings: &mut Settings) -> Result<(), Conflict> {
        let server = &mut settings.redis_server;
        server.port = self.port.unwrap_or(server.port);
        let Some(url) = &self.url else { return Ok(()) };

        if url.port.is_some() && self.port.is_some() && url.port != self.port {
            return Err(ConflictKind::DiffersFromUrl.at("redis_port"));
        }
        if url.user.is_some() && server.user.is_some() && url.user != server.user {
            return Err(ConflictKind::DiffersFromUrl.at("redis_user"));
        }
        if url.user.is_some() && server.password_file.is_none() {
            return Err(ConflictKind::UrlUserWithoutPassword.at("redis_host"));
        }

        server.port = url.port.unwrap_or(server.port);
        server.user = url.user.clone().or(server.user.take());
        settings.redis_access.database = url.database;
        Ok(())
    }

    /// Checks the Sentinel keys against each other, and stores them in `settings`. Any Sentinel makes redis
    /// required, even if `redis_host` is empty.
    fn apply_sentinels(&self, settings: &mut Settings) -> Result<(), Conflict> {
        if self.sentinels.is_empty() {
            let dependents = [
                ("redis_master", self.master.is_some()),
                ("redis_sentinel_user", self.sentinel_user.is_some()),
                ("redis_sentinel_password_file", self.sentinel_password_file.is_some()),
            ];
            return match dependents.into_iter().find(|(_, is_set)| *is_set) {
                Some((key, _)) => Err(ConflictKind::NeedsSentinels.at(key)),
                None => Ok(()),
            };
        }

        settings.redis = Redis::Configured;
        let master = self.master.clone().ok_or(ConflictKind::NeedsMaster.at("redis_sentinel"))?;
        if self.sentinel_user.is_some() && self.sentinel_password_file.is_none() {
            return Err(ConflictKind::Needs("redis_sentinel_password_file").at("redis_sentinel_user"));
        }

        settings.redis_access.sentinels = Some(RedisSentinels {
            addresses: self.sentinels.clone(),
            master,
            user: self.sentinel_user.clone(),
            password_file: self.sentinel_password_file.clone(),
        });
        Ok(())
    }

    /// Any setting that mentions TLS enables it, so that a forgotten `redis_tls on` cannot expose a password.
    fn apply_tls(&self, settings: &mut Settings) -> Result<(), Conflict> {
        let certificate_and_key = match (&self.certificate, &self.key) {
            (Some(certificate), Some(key)) => Some((certificate.clone(), key.clone())),
            (Some(_), None) => return Err(ConflictKind::Needs("redis_tls_key").at("redis_tls_cert")),
            (None, Some(_)) => return Err(ConflictKind::Needs("redis_tls_cert").at("redis_tls_key")),
            (None, None) => None,
        };
        let files = TlsFiles { ca: self.ca.clone(), certificate_and_key };

        let url_needs_tls = self.sentinel_needs_tls || self.url.as_ref().is_some_and(|url| url.tls);
        if url_needs_tls && self.tls == Some(false) {
            return Err(ConflictKind::TlsOffWithTlsUrl.at("redis_tls"));
        }
        let is_enabled = self.tls.unwrap_or(url_needs_tls || files != TlsFiles::default());
        if !is_enabled {
            return Ok(());
        }

        if self.sentinels.is_empty() && settings.redis_server.host.starts_with('/') {
            return Err(ConflictKind::TlsOnUnixSocket.at("redis_host"));
        }
        settings.redis_access.tls = Some(files);
        Ok(())
    }
}

/// Parses `HOST[:PORT]`, with an optional scheme. A Sentinel has no databases.
fn parse_sentinel(entry: &str) -> Option<Url> {
    let url = if entry.contains("://") { Url::parse(entry) } else { Url::parse(&format!("redis://{entry}")) };
    url.ok().filter(|url| url.database == 0)
}
