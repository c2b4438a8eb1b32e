//! HTTP to an observer, a manager or a daemon.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use coordinatool_base::api_error::ErrorKind;
use coordinatool_http_client::{self as client, ErrorResponse, connect_tcp};
use coordinatool_tls::pki::Endpoint;
use hyper::body::Bytes;
use hyper::http::request::Builder;
use hyper::{Request, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::config::HostPort;

/// For an answer that is ready: less than a slot of the history.
const PATIENCE: Duration = Duration::from_secs(8);
/// For the answer to an order, which comes when it is durable, and for what a manager has to ask its servers.
const ORDER_PATIENCE: Duration = Duration::from_secs(60);
/// No answer is longer, in bytes.
const MAX_ANSWER: usize = 64 << 20;

/// Whose certificate is expected.
#[derive(Debug, Clone)]
pub enum Security {
    None,
    /// That of the agent of the server with this name.
    Agent(Endpoint, String),
    Api(Endpoint),
}

/// Made when it is needed, and kept while it works.
#[derive(Debug)]
pub struct Connection {
    /// Never empty. Several are the managers of one cluster.
    to: Vec<HostPort>,
    /// Which of them is asked, by all connections to them.
    turn: Arc<AtomicUsize>,
    security: Security,
    open: Option<client::Connection>,
}

impl Connection {
    pub fn new(to: HostPort, security: Security) -> Self {
        Self { to: vec![to], turn: Arc::default(), security, open: None }
    }

    /// With other managers, of which the one that leads is found.
    pub fn or(mut self, others: &[HostPort]) -> Self {
        self.to.extend_from_slice(others);
        self
    }

    fn to(&self) -> &HostPort {
        &self.to[self.turn.load(Ordering::Relaxed) % self.to.len()]
    }

    /// Another one to the same.
    pub fn another(&self) -> Self {
        Self { to: self.to.clone(), turn: self.turn.clone(), security: self.security.clone(), open: None }
    }

    /// The body of the answer. The error is [`io::ErrorKind::InvalidInput`] if the other side refuses, with its words.
    pub async fn fetch(&mut self, path: &str) -> io::Result<Bytes> {
        let was_open = self.open.is_some();
        match self.send(Request::get(path), Bytes::new(), PATIENCE).await {
            // It may have been closed for idleness just now.
            Err(error) if was_open && error.kind() == io::ErrorKind::Other => {
                self.send(Request::get(path), Bytes::new(), PATIENCE).await
            }
            result => result,
        }
    }

    /// As [`Self::fetch`], for what a manager has to ask its servers.
    pub async fn ask_servers(&mut self, path: &str) -> io::Result<Bytes> {
        self.send(Request::get(path), Bytes::new(), ORDER_PATIENCE).await
    }

    /// Goes on to the next manager; false once it has been round all of them.
    pub fn try_next(&mut self) -> bool {
        self.open = None;
        !(self.turn.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(self.to.len())
    }

    /// The `response` of an API.
    pub async fn get<T: DeserializeOwned>(&mut self, path: &str) -> io::Result<T> {
        response(&self.fetch(path).await?)
    }

    /// Acts for a person, who has typed a name to confirm it (`docs/api.md`). Never repeated.
    pub async fn post(&mut self, path: &str, body: &Value, person: &str, typed: &str) -> io::Result<Value> {
        let request =
            Request::post(path).header("Coordinatool-User", person).header("Coordinatool-Confirm", typed);
        let body = if body.is_null() { String::new() } else { body.to_string() };
        response(&self.send(request, body.into(), ORDER_PATIENCE).await?)
    }

    async fn send(&mut self, request: Builder, body: Bytes, patience: Duration) -> io::Result<Bytes> {
        let exchange = async {
            let request =
                request.header("host", self.to().to_string()).body(body).map_err(io::Error::other)?;
            let mut open = match self.open.take() {
                Some(open) => open,
                None => self.connect().await?,
            };
            let (status, body) = open.fetch(request, MAX_ANSWER).await?;
            self.open = Some(open);
            if status.is_success() { Ok(body) } else { Err(refusal(status, &body)) }
        };
        let late =
            |_| io::Error::new(io::ErrorKind::TimedOut, format!("silent for {} s", patience.as_secs()));
        tokio::time::timeout(patience, exchange).await.map_err(late)?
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

/// What is in the envelope of an API.
pub(super) fn response<T: DeserializeOwned>(body: &[u8]) -> io::Result<T> {
    #[derive(Deserialize)]
    struct Envelope<T> {
        response: T,
    }
    Ok(serde_json::from_slice::<Envelope<T>>(body)?.response)
}

fn refusal(code: StatusCode, body: &[u8]) -> io::Error {
    let words = match ErrorResponse::parse(code, body).filter(|response| !response.errors.is_empty()) {
        Some(ErrorResponse { kind: Some(ErrorKind::UnknownPath), errors }) => {
            format!("the manager or daemon is older than this page: {}", errors.join("; "))
        }
        Some(response) => response.errors.join("; "),
        None => format!("another program has that port ({code})"),
    };
    io::Error::new(io::ErrorKind::InvalidInput, words)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_refusal_says_why() {
        for (body, wanted) in [
            (r#"{"errors": ["there is no command 9"]}"#, "there is no command 9"),
            (
                r#"{"errors": ["there is no /api/v1/ha/devices"]}"#,
                "the manager or daemon is older than this page: there is no /api/v1/ha/devices",
            ),
            (
                r#"{"errors": ["no such route"], "kind": "unknown_path"}"#,
                "the manager or daemon is older than this page: no such route",
            ),
            ("{}", "another program has that port (404 Not Found)"),
            ("<html>", "another program has that port (404 Not Found)"),
        ] {
            assert_eq!(super::refusal(super::StatusCode::NOT_FOUND, body.as_bytes()).to_string(), wanted);
        }
    }
}
