//! HTTP client for observers, managers and daemons.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use coordinatool_base::api_error::ErrorKind;
use coordinatool_http_client::{self as client, ErrorResponse, connect_tcp};
use coordinatool_tls::pki::{Endpoint, is_distrust};
use hyper::body::Bytes;
use hyper::http::request::Builder;
use hyper::{Request, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::config::HostPort;

/// Timeout for a request that the server answers from memory. It is shorter than one history slot.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// Timeout for an action, which is acknowledged only when it is durable, and for a query that the manager
/// forwards to its servers.
const SLOW_REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Limit for a response body.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Whether to use TLS, and which certificate the peer must present.
#[derive(Debug, Clone)]
pub(crate) enum Security {
    None,
    /// The agent certificate of the server with this name.
    Agent(Endpoint, String),
    Api(Endpoint),
}

/// An observer that was queried without TLS did not respond with HTTP.
#[derive(Debug, thiserror::Error)]
#[error("its response is not HTTP, so it probably requires TLS")]
struct RequiresTls;

/// Returns whether a request failed because the TLS settings of the two sides do not match.
pub(super) fn is_tls_mismatch(error: &io::Error) -> bool {
    is_distrust(error) || error.get_ref().is_some_and(|inner| inner.is::<RequiresTls>())
}

/// An HTTP connection that is opened on demand and reused until it fails.
#[derive(Debug)]
pub(crate) struct Connection {
    /// The peer's addresses; never empty. There are several for managers or daemons with standbys.
    to: Vec<HostPort>,
    /// Selects the address in use. It is shared by all connections to the same cluster.
    current_index: Arc<AtomicUsize>,
    security: Security,
    open: Option<client::Connection>,
}

impl Connection {
    pub(crate) fn new(to: HostPort, security: Security) -> Self {
        Self { to: vec![to], current_index: Arc::default(), security, open: None }
    }

    /// Adds the addresses of the other managers or daemons. [`Self::try_next`] cycles through them to find
    /// the leader or the active daemon.
    pub(crate) fn with_standbys(mut self, others: &[HostPort]) -> Self {
        self.to.extend_from_slice(others);
        self
    }

    pub(super) fn has_standbys(&self) -> bool {
        self.to.len() > 1
    }

    pub(super) fn to(&self) -> &HostPort {
        &self.to[self.current_index.load(Ordering::Relaxed) % self.to.len()]
    }

    /// Returns a new, unopened connection to the same peer.
    pub(crate) fn new_to_same_peer(&self) -> Self {
        Self {
            to: self.to.clone(),
            current_index: self.current_index.clone(),
            security: self.security.clone(),
            open: None,
        }
    }

    /// Sends a GET request and returns the response body. If the peer rejects the request, the error has the
    /// kind [`io::ErrorKind::InvalidInput`] and contains the peer's message.
    pub(crate) async fn fetch(&mut self, path: &str) -> io::Result<Bytes> {
        let was_open = self.open.is_some();
        match self.send(Request::get(path), Bytes::new(), REQUEST_TIMEOUT).await {
            // Retry once: the peer may have just closed the idle connection.
            Err(error) if was_open && error.kind() == io::ErrorKind::Other => {
                self.send(Request::get(path), Bytes::new(), REQUEST_TIMEOUT).await
            }
            result => result,
        }
    }

    /// Like [`Self::fetch`], but with the longer timeout for queries that the manager forwards to its
    /// servers.
    pub(crate) async fn fetch_slow(&mut self, path: &str) -> io::Result<Bytes> {
        self.send(Request::get(path), Bytes::new(), SLOW_REQUEST_TIMEOUT).await
    }

    /// Switches to the next address. Returns false after a full round through all addresses.
    pub(crate) fn try_next(&mut self) -> bool {
        self.open = None;
        !(self.current_index.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(self.to.len())
    }

    /// Sends a GET request to an API and parses the `response` field of the reply.
    pub(crate) async fn get<T: DeserializeOwned>(&mut self, path: &str) -> io::Result<T> {
        response(&self.fetch(path).await?)
    }

    /// Like [`Self::get`], with the timeout of [`Self::fetch_slow`].
    pub(crate) async fn get_slow<T: DeserializeOwned>(&mut self, path: &str) -> io::Result<T> {
        response(&self.fetch_slow(path).await?)
    }

    /// Sends a POST request on behalf of `person`. `typed` is the name that the user typed as confirmation
    /// (`docs/reference/api.md`). The request is never retried.
    pub(crate) async fn post(
        &mut self,
        path: &str,
        body: &Value,
        user: &str,
        typed: &str,
    ) -> io::Result<Value> {
        let request =
            Request::post(path).header("Coordinatool-User", user).header("Coordinatool-Confirm", typed);
        let body = if body.is_null() { String::new() } else { body.to_string() };
        response(&self.send(request, body.into(), SLOW_REQUEST_TIMEOUT).await?)
    }

    async fn send(&mut self, request: Builder, body: Bytes, time_limit: Duration) -> io::Result<Bytes> {
        let exchange = async {
            let request =
                request.header("host", self.to().to_string()).body(body).map_err(io::Error::other)?;
            let is_lone_daemon = !self.has_standbys() && request.uri().path().starts_with("/api/v1/hsm/");
            let mut open = match self.open.take() {
                Some(open) => open,
                None => self.connect().await?,
            };
            let fetched = open.fetch(request, MAX_RESPONSE_BYTES).await;
            let (status, body) = fetched.map_err(|error| self.exchange_error(error))?;
            self.open = Some(open);
            if status.is_success() { Ok(body) } else { Err(rejection(status, &body, is_lone_daemon)) }
        };
        let late = |_| {
            io::Error::new(io::ErrorKind::TimedOut, format!("no response within {} s", time_limit.as_secs()))
        };
        tokio::time::timeout(time_limit, exchange).await.map_err(late)?
    }

    fn exchange_error(&self, error: client::Error) -> io::Error {
        match (&self.security, &error) {
            // A TLS server answers a plain request with a TLS alert, which is not valid HTTP.
            (Security::None, client::Error::Request(cause)) if cause.is_parse() => {
                io::Error::new(io::ErrorKind::InvalidData, RequiresTls)
            }
            _ => error.into(),
        }
    }

    async fn connect(&self) -> io::Result<client::Connection> {
        let host = self.to().host.as_str();
        let stream = connect_tcp((host, self.to().port)).await?;
        Ok(match &self.security {
            Security::None => client::Connection::start(stream).await?,
            Security::Agent(tls, name) => {
                client::Connection::start(tls.connect(&[name, host], stream).await?).await?
            }
            Security::Api(tls) => client::Connection::start(tls.connect_to_api(host, stream).await?).await?,
        })
    }
}

/// Parses the `response` field of an API reply.
pub(super) fn response<T: DeserializeOwned>(body: &[u8]) -> io::Result<T> {
    #[derive(Deserialize)]
    struct Envelope<T> {
        response: T,
    }
    Ok(serde_json::from_slice::<Envelope<T>>(body)?.response)
}

/// `is_lone_daemon` is true for an HSM daemon for which web.conf lists no standby.
fn rejection(code: StatusCode, body: &[u8], is_lone_daemon: bool) -> io::Error {
    let message = match ErrorResponse::parse(code, body).filter(|response| !response.errors.is_empty()) {
        Some(ErrorResponse { kind: Some(ErrorKind::UnknownPath), errors }) => {
            format!(
                "the manager or daemon is older than the web UI and does not support this request: {}",
                errors.join("; ")
            )
        }
        Some(ErrorResponse { kind: Some(ErrorKind::Standby), errors }) if is_lone_daemon => {
            format!(
                "{}; join all daemons of the file system with + in web.conf, as in `hsm: hsm1+hsm2`",
                errors.join("; ")
            )
        }
        Some(response) => response.errors.join("; "),
        None => format!("unexpected HTTP response ({code}); another program may be using that port"),
    };
    io::Error::new(io::ErrorKind::InvalidInput, message)
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_error_response_becomes_a_message() {
        for (body, wanted) in [
            (r#"{"errors": ["there is no command 9"]}"#, "there is no command 9"),
            (
                r#"{"errors": ["there is no /api/v1/ha/devices"]}"#,
                "the manager or daemon is older than the web UI and does not support this request: \
                     there is no /api/v1/ha/devices",
            ),
            (
                r#"{"errors": ["no such route"], "kind": "unknown_path"}"#,
                "the manager or daemon is older than the web UI and does not support this request: \
                     no such route",
            ),
            ("{}", "unexpected HTTP response (404 Not Found); another program may be using that port"),
            ("<html>", "unexpected HTTP response (404 Not Found); another program may be using that port"),
        ] {
            assert_eq!(
                super::rejection(super::StatusCode::NOT_FOUND, body.as_bytes(), false).to_string(),
                wanted
            );
        }
    }
}
