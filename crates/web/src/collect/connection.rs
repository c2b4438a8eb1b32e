//! HTTP to an observer, a manager or a daemon.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use coordinatool_tls::pki::Endpoint;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::http::request::Builder;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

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
    sender: Option<SendRequest<Full<Bytes>>>,
}

impl Connection {
    pub fn new(to: HostPort, security: Security) -> Self {
        Self { to: vec![to], turn: Arc::default(), security, sender: None }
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
        Self { to: self.to.clone(), turn: self.turn.clone(), security: self.security.clone(), sender: None }
    }

    /// The body of the answer. The error is [`io::ErrorKind::InvalidInput`] if the other side refuses, with its words.
    pub async fn fetch(&mut self, path: &str) -> io::Result<Bytes> {
        let was_open = self.sender.is_some();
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
        self.sender = None;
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
            let request = request
                .header("host", self.to().to_string())
                .body(Full::new(body))
                .map_err(io::Error::other)?;
            let mut sender = match self.sender.take() {
                Some(sender) => sender,
                None => self.connect().await?,
            };
            sender.ready().await.map_err(with_cause)?;
            let (head, body) = sender.send_request(request).await.map_err(with_cause)?.into_parts();
            let body = Limited::new(body, MAX_ANSWER).collect().await.map_err(io::Error::other)?.to_bytes();
            self.sender = Some(sender);
            if head.status.is_success() { Ok(body) } else { Err(refusal(head.status, &body)) }
        };
        let late =
            |_| io::Error::new(io::ErrorKind::TimedOut, format!("silent for {} s", patience.as_secs()));
        tokio::time::timeout(patience, exchange).await.map_err(late)?
    }

    async fn connect(&self) -> io::Result<SendRequest<Full<Bytes>>> {
        let host = self.to().host.as_str();
        let stream = TcpStream::connect((host, self.to().port)).await?;
        stream.set_nodelay(true)?;
        match &self.security {
            Security::None => begin(stream).await,
            Security::Agent(tls, name) => begin(tls.connect(&[name, host], stream).await?).await,
            Security::Api(tls) => begin(tls.connect_to_api(host, stream).await?).await,
        }
    }
}

async fn begin(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> io::Result<SendRequest<Full<Bytes>>> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(with_cause)?;
    // It ends with the sender.
    tokio::spawn(connection);
    Ok(sender)
}

/// hyper's own words are "connection error", also for a certificate that is refused.
fn with_cause(error: hyper::Error) -> io::Error {
    io::Error::other(std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string))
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
    #[derive(Deserialize)]
    struct Envelope {
        errors: Vec<String>,
    }
    let words = match serde_json::from_slice(body).map(|Envelope { errors }| errors.join("; ")) {
        // What every version says of a route that it does not have.
        Ok(words) if words.starts_with("there is no /") => {
            format!("the manager or daemon is older than this page: {words}")
        }
        Ok(words) => words,
        Err(_) => format!("another program has that port ({code})"),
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
            ("<html>", "another program has that port (404 Not Found)"),
        ] {
            assert_eq!(super::refusal(super::StatusCode::NOT_FOUND, body.as_bytes()).to_string(), wanted);
        }
    }
}
