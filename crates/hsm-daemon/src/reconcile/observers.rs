//! Reads the MDTs' HSM lists and settings from the observers on the metadata servers, over TLS.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, StatusCode, header};
use coordinatool_hsm_protocol::copytools::Copytools;
use coordinatool_http_client::{Connection, address, connect_tcp, read_body};
use coordinatool_lustre::feed::Feed;
use coordinatool_lustre::tunables::Tunables;
use coordinatool_tls::pki;
use coordinatool_tls::pki::{Endpoint, Paths, Role, Trust};
use tokio::sync::OnceCell;
use tokio::task::JoinError;
use tokio::time::timeout;
use tokio_stream::StreamExt;

use crate::config::{ValueError, movers};

const DEFAULT_PORT: u16 = 32221;
const MAX_OBSERVERS: usize = 512;
/// Timeout for the TCP connection. It is short, because a dead server delays every listing by this time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for reading the settings from one observer.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_SETTINGS_BYTES: u64 = 16 << 20;
/// Maximum size of one list, enough for ten million requests.
const MAX_LIST_BYTES: u64 = 4 << 30;
const MAX_ERROR_BYTES: usize = 8192;

/// The address of an observer. Its certificate must name `host`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Address {
    host: String,
    port: u16,
}

impl Address {
    fn parse(name: &str) -> Result<Self, ValueError> {
        match address::split(name, DEFAULT_PORT) {
            Some((host, port)) if port != 0 => Ok(Self { host: host.to_str().into_owned(), port }),
            _ => Err(ValueError::malformed(name, "HOST or HOST:PORT")),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.port, self.host.contains(':')) {
            (DEFAULT_PORT, _) => f.write_str(&self.host),
            (port, true) => write!(f, "[{}]:{port}", self.host),
            (port, false) => write!(f, "{}:{port}", self.host),
        }
    }
}

/// Parses the value of the key `observers`: `HOST[:PORT]...`, with ranges such as `mds[1-4]`.
pub(crate) fn parse_addresses(value: &str) -> Result<Vec<Address>, ValueError> {
    let mut addresses = Vec::new();
    for word in value.split_whitespace() {
        // Brackets at the start enclose an IPv6 address, not a range.
        let names = if word.starts_with('[') {
            word.split_terminator(',').map(str::to_owned).collect()
        } else {
            expand(word)?
        };
        for name in names {
            let address = Address::parse(&name)?;
            if !addresses.contains(&address) {
                addresses.push(address);
            }
            if addresses.len() > MAX_OBSERVERS {
                return Err(ValueError::with_advice(
                    ValueError::TooMany { maximum: MAX_OBSERVERS, things: "observers" },
                    "list only the metadata servers",
                ));
            }
        }
    }
    Ok(addresses)
}

/// Expands the commas and ranges in a word.
fn expand(word: &str) -> Result<Vec<String>, ValueError> {
    let Some((range, port)) = word.split_once("]:") else { return movers::names(word) };
    let (port, rest) = port.split_once(',').unwrap_or((port, ""));

    // The port applies only to the range in front of it.
    let is_outside_brackets =
        |at: &usize| range[..*at].matches('[').count() == range[..*at].matches(']').count();
    let start = range.rmatch_indices(',').map(|(at, _)| at).find(is_outside_brackets).map_or(0, |at| at + 1);

    let mut names = movers::names(&range[..start])?;
    names
        .extend(movers::names(&format!("{}]", &range[start..]))?.iter().map(|host| format!("{host}:{port}")));
    names.extend(expand(rest)?);
    Ok(names)
}

/// A listing that an observer serves. Every listing also contains the settings and the registered copytools.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum List {
    Settings,
    ActiveRequests,
    Actions,
}

/// Why an observer has not delivered a listing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ObserverError {
    #[error("cannot load the daemon's certificate: {0}")]
    Certificate(#[source] pki::Error),
    #[error("cannot connect within {} s", CONNECT_TIMEOUT.as_secs())]
    ConnectTimeout,
    #[error("cannot connect: {0}")]
    Connect(#[source] io::Error),
    #[error("the observer does not use TLS; start it with --certificate")]
    NoTls,
    #[error("the TLS handshake failed: {0}")]
    Handshake(#[source] io::Error),
    #[error(transparent)]
    Request(#[from] axum::http::Error),
    #[error(
        "the observer closed the connection ({0}); it may be too old to serve HSM lists, or may have \
         rejected tls_cert, which needs the role server"
    )]
    Closed(#[source] io::Error),
    #[error("{status}: {body}")]
    Status { status: StatusCode, body: String },
    #[error("the list {list} is cut off after {bytes} bytes ({source}); see the observer's log")]
    CutOff { list: &'static str, bytes: u64, source: axum::Error },
    #[error("the list {list} exceeds the limit of {max_bytes} bytes")]
    TooLong { list: &'static str, max_bytes: u64 },
    #[error("no response within {} s", SURVEY_TIMEOUT.as_secs())]
    SettingsTimeout,
    #[error("the lists were not read within {} s (reconcile_timeout_sec)", .0.as_secs())]
    ListsTimeout(Duration),
    #[error(transparent)]
    Task(#[from] JoinError),
}

/// The observers of one file system.
#[derive(Debug)]
pub(super) struct Observers {
    addresses: Vec<Address>,
    certificate: Paths,
    fsname: Arc<str>,
    endpoint: OnceCell<Endpoint>,
}

/// The result of reading the settings from all observers.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The observers that serve an MDT, with the indexes of their MDTs.
    pub servers: Vec<(Address, BTreeSet<u32>)>,
    pub errors: Vec<String>,
    pub tunables: Tunables,
    pub copytools: Copytools,
}

impl Survey {
    /// Returns the observer of each MDT.
    pub(super) fn served(&self) -> BTreeMap<u32, String> {
        let servers = self.servers.iter();
        servers
            .flat_map(|(address, mdts)| mdts.iter().map(move |index| (*index, address.to_string())))
            .collect()
    }
}

impl Observers {
    pub(super) fn new(addresses: Vec<Address>, certificate: Paths, fsname: Arc<str>) -> Self {
        Self { addresses, certificate, fsname, endpoint: OnceCell::new() }
    }

    pub(super) fn has_settings(&self, addresses: &[Address], certificate: &Paths) -> bool {
        self.addresses == addresses && self.certificate == *certificate
    }

    /// Queries all observers at the same time, to find out where the MDTs are.
    pub(super) async fn survey(self: &Arc<Self>) -> Survey {
        let query = |address: &Address| {
            let observers = Arc::clone(self);
            let address = address.clone();
            tokio::task::spawn_local(async move { observers.read_settings(&address).await })
        };
        let queries: Vec<_> = self.addresses.iter().map(query).collect();

        let mut survey = Survey::default();
        for (address, query) in self.addresses.iter().zip(queries) {
            match query.await.unwrap_or_else(|error| Err(error.into())) {
                // The server has no MDT of this file system, or the same server has already answered under
                // another name.
                Ok((_, copytools)) if copytools.mdts().is_subset(survey.copytools.mdts()) => {}
                Ok((tunables, copytools)) => {
                    survey.servers.push((address.clone(), copytools.mdts().clone()));
                    survey.tunables.merge(&tunables);
                    survey.copytools.merge(&copytools);
                }
                Err(error) => survey.errors.push(format!("{address}: {error}")),
            }
        }
        survey
    }

    async fn read_settings(&self, address: &Address) -> Result<(Tunables, Copytools), ObserverError> {
        let mut feed = Feed::new(&self.fsname);
        let read = self.read(address, List::Settings, async |bytes: &[u8]| drop(feed.push(bytes)));
        timeout(SURVEY_TIMEOUT, read).await.map_err(|_| ObserverError::SettingsTimeout)??;
        let (_, summary) = feed.end();
        Ok((summary.tunables, feed.contents().copytools.clone()))
    }

    /// Passes a listing to `on_part` in parts. After an error, the parts must not be trusted. The caller must
    /// apply a timeout.
    pub(super) async fn read(
        &self,
        address: &Address,
        list: List,
        mut on_part: impl AsyncFnMut(&[u8]),
    ) -> Result<(), ObserverError> {
        let (name, max_bytes) = match list {
            List::Settings => ("settings", MAX_SETTINGS_BYTES),
            List::ActiveRequests => ("active_requests", MAX_LIST_BYTES),
            List::Actions => ("actions", MAX_LIST_BYTES),
        };

        let mut parts = self.get(address, name).await?.into_data_stream();
        let mut received_bytes: u64 = 0;
        // The observer omits the last HTTP chunk if it could not read the whole list, so the stream fails.
        while let Some(part) = parts.next().await {
            let part =
                part.map_err(|source| ObserverError::CutOff { list: name, bytes: received_bytes, source })?;
            received_bytes += part.len() as u64;
            if received_bytes > max_bytes {
                return Err(ObserverError::TooLong { list: name, max_bytes });
            }
            on_part(&part).await;
        }
        Ok(())
    }

    async fn get(&self, address: &Address, list: &str) -> Result<Body, ObserverError> {
        let endpoint = self.endpoint().await?;
        let stream = timeout(CONNECT_TIMEOUT, connect_tcp((address.host.as_str(), address.port)))
            .await
            .map_err(|_| ObserverError::ConnectTimeout)?
            .map_err(ObserverError::Connect)?;
        let stream = endpoint.connect(&[address.host.as_str()], stream).await.map_err(|error| {
            if pki::is_not_tls(&error) { ObserverError::NoTls } else { ObserverError::Handshake(error) }
        })?;

        let request = Request::get(format!("/api/v1/hsm/{}/{list}", address::segment(&self.fsname)))
            .header(header::HOST, address.to_string())
            .body(Body::empty())?;
        let send = async { Connection::start(stream).await?.send(request).await };
        let response = send.await.map_err(|error| ObserverError::Closed(error.into()))?;

        let status = response.status();
        if status == StatusCode::OK {
            return Ok(Body::new(response.into_body()));
        }
        // The body goes into a log line and an alert, so it must be one line.
        let body = read_body(response.into_body(), MAX_ERROR_BYTES).await.unwrap_or_default();
        let body = String::from_utf8_lossy(&body).trim().replace(char::is_control, " ");
        Err(ObserverError::Status { status, body })
    }

    async fn endpoint(&self) -> Result<&Endpoint, ObserverError> {
        self.endpoint.get_or_try_init(|| self.load_certificate()).await
    }

    async fn load_certificate(&self) -> Result<Endpoint, ObserverError> {
        let paths = self.certificate.clone();
        let opened =
            tokio::task::spawn_blocking(move || Endpoint::open(Role::Server, paths, Trust::default()));
        opened.await?.map_err(ObserverError::Certificate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_may_have_ranges_and_ports() {
        let parse = |value| {
            parse_addresses(value)
                .map(|all| all.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "))
        };
        for (value, expected) in [
            ("mds1 mds2:7,mds1:32221", "mds1 mds2:7"),
            ("mds[1-2] 10.0.0.1:7", "mds1 mds2 10.0.0.1:7"),
            ("a,mds[1,3]:7,b", "a mds1:7 mds3:7 b"),
            ("[fd00::1]:7 fd00::2", "[fd00::1]:7 fd00::2"),
        ] {
            assert_eq!(parse(value).as_deref(), Ok(expected));
        }
        for value in ["mds1:", "mds1:0", "mds1:70000", "https://mds1", "mds[1-2", "mds[1-600]"] {
            assert!(parse(value).is_err(), "{value}");
        }
    }
}
