//! HTTP client for the API of an HA manager or HSM daemon, over a Unix socket or TLS.

mod active_daemon;

use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use coordinatool_base::api_error::ErrorKind;
use coordinatool_http_client::{self as client, Connection, ErrorResponse, Stream, read_body};
use coordinatool_tls::pki::is_distrust;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Bytes, Frame, Incoming};
use hyper::{Method, Request, Response, StatusCode, header};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::net::UnixStream;
use tokio::sync::mpsc;

use self::active_daemon::Daemons;
use crate::console::print_error;
use crate::remote::Remote;

/// Size limit of a response body. The status of thousands of hosts takes a few MiB.
const MAX_RESPONSE_BYTES: usize = 256 << 20;
/// Size limit of one line of a streamed response.
const MAX_LINE_BYTES: usize = 1 << 20;
/// Timeout for a request that the server completes without waiting for anything.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a request is retried while no manager is the leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
const LEADER_RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// An API request failed. The messages name the HA manager; the HSM commands format their own.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// The connection could not be established.
    #[error("cannot connect to the HA manager at {}: {why}", socket.display())]
    NoManager {
        /// The socket path, or the remote host and port.
        socket: PathBuf,
        why: io::Error,
    },
    /// The socket's permissions exclude this user.
    #[error("cannot connect to the HA manager at {}: {why}; only the socket's owner (usually root) has access", socket.display())]
    Forbidden { socket: PathBuf, why: io::Error },
    /// The connection broke or timed out.
    #[error("lost the connection to the HA manager: {0}")]
    Lost(String),
    /// The server rejected the request. `errors` has at least one entry.
    #[error("{}", errors.join("\n"))]
    Refused { status: StatusCode, errors: Vec<String> },
    /// The response could not be parsed.
    #[error("invalid response from the HA manager: {0}")]
    Strange(String),
}

impl ApiError {
    /// Returns the message for a failed request to the policy engine.
    pub fn about_policy_engine(&self) -> String {
        match self {
            Self::NoManager { socket, why } => format!(
                "cannot connect to the policy engine at {}: {why}; check that coordinatool-policy is running",
                socket.display()
            ),
            Self::Forbidden { socket, why } => format!(
                "cannot connect to the policy engine at {}: {why}; only root, `api_group` and `api_read_group` have access",
                socket.display()
            ),
            Self::Lost(cause) => format!("lost the connection to the policy engine: {cause}"),
            Self::Strange(cause) => format!("invalid response from the policy engine: {cause}"),
            Self::Refused { .. } => self.to_string(),
        }
    }

    /// Returns whether a restart of the server or a takeover can cause this error, so that waiting may help.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::NoManager { .. } | Self::Lost(_) => true,
            Self::Refused { status, .. } => *status == StatusCode::SERVICE_UNAVAILABLE,
            Self::Forbidden { .. } | Self::Strange(_) => false,
        }
    }
}

/// An [`ApiError`] with the kind of error that the server returned.
///
/// The kind is not a field of [`ApiError::Refused`] because that would break released code which matches on it.
#[derive(Debug)]
pub struct Failure {
    /// The error to show.
    pub error: ApiError,
    /// `None` if the server did not reject the request, or the kind is unknown.
    pub kind: Option<ErrorKind>,
    /// The member `denied_operation` of the response, with which an HA manager names an operation that it
    /// refused.
    pub denied_operation: Option<Value>,
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self { error, kind: None, denied_operation: None }
    }
}

impl From<Failure> for ApiError {
    fn from(failure: Failure) -> Self {
        failure.error
    }
}

#[derive(serde::Deserialize)]
struct Envelope {
    #[serde(default)]
    response: Value,
}

/// A client for the API of one HA manager or HSM daemon.
#[derive(Debug, Clone)]
pub struct Api(Servers);

#[derive(Debug, Clone)]
enum Servers {
    /// An HA manager, which may redirect to the leader, or a single HSM daemon.
    One(Transport),
    Daemons(Daemons),
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Transport {
    Socket(PathBuf),
    Remote(Remote),
}

impl Transport {
    async fn connect(&self) -> Result<Box<dyn Stream>, ApiError> {
        match self {
            Self::Socket(socket) => match UnixStream::connect(socket).await {
                Ok(stream) => Ok(Box::new(stream)),
                Err(why) if why.kind() == io::ErrorKind::PermissionDenied => {
                    Err(ApiError::Forbidden { socket: socket.clone(), why })
                }
                Err(why) => Err(ApiError::NoManager { socket: socket.clone(), why }),
            },
            Self::Remote(remote) => match remote.connect().await {
                Ok(stream) => Ok(Box::new(stream)),
                Err(why) if is_distrust(&why) => Err(certificate_error(&why)),
                Err(why) => Err(ApiError::NoManager { socket: remote.to_string().into(), why }),
            },
        }
    }

    /// Sends a request, follows a standby manager's redirect, and waits for an election.
    async fn send_to_leader(
        &self,
        method: Method,
        path: &str,
        kind: Option<&str>,
        body: Full<Bytes>,
    ) -> Result<Response<Incoming>, ApiError> {
        let until = Instant::now() + LEADER_TIMEOUT;
        let mut is_waiting = false;
        loop {
            let mut answer = self.send_body(method.clone(), path, kind, body.clone()).await;
            let leader = answer.as_ref().ok().and_then(|answer| self.redirected(answer));
            if let Some(leader) = &leader {
                answer = leader.send_body(method.clone(), path, kind, body.clone()).await;
            }
            let has_standbys = is_waiting
                || leader.is_some()
                || matches!(self, Self::Remote(remote) if remote.has_standbys());
            // Retry only if the request cannot have changed anything.
            let should_retry = match &answer {
                Ok(answer) => {
                    answer.status() == StatusCode::TEMPORARY_REDIRECT
                        || (answer.status() == StatusCode::SERVICE_UNAVAILABLE
                            && answer.headers().contains_key(header::RETRY_AFTER))
                }
                Err(ApiError::NoManager { .. }) => leader.is_some(),
                Err(ApiError::Lost(_)) => has_standbys && method == Method::GET,
                Err(_) => false,
            };
            if !should_retry || Instant::now() >= until {
                return answer;
            }
            if !std::mem::replace(&mut is_waiting, true) {
                print_error(&format!(
                    "no HA manager is the leader; waiting up to {} s for an election",
                    LEADER_TIMEOUT.as_secs()
                ));
            }
            tokio::time::sleep(LEADER_RETRY_INTERVAL).await;
        }
    }

    /// Returns the leader if `answer` is a redirect from a standby.
    fn redirected(&self, answer: &Response<Incoming>) -> Option<Self> {
        let (Self::Remote(remote), StatusCode::TEMPORARY_REDIRECT) = (self, answer.status()) else {
            return None;
        };
        remote.redirected(answer.headers().get(header::LOCATION)?.to_str().ok()?).map(Self::Remote)
    }

    async fn send_body<B>(
        &self,
        method: Method,
        path: &str,
        kind: Option<&str>,
        body: B,
    ) -> Result<Response<Incoming>, ApiError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        send_on(self.connect().await?, method, path, kind, body).await
    }
}

/// Sends the only request of a new connection. `kind` is the content type.
async fn send_on<B>(
    stream: Box<dyn Stream>,
    method: Method,
    path: &str,
    kind: Option<&str>,
    body: B,
) -> Result<Response<Incoming>, ApiError>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let connection = Connection::start(stream).await.map_err(transport_error)?;
    let mut request = Request::builder().method(method).uri(path).header("host", "coordinatool");
    if let Some(kind) = kind {
        request = request.header("content-type", kind);
    }
    let request = request.body(body).map_err(|error| ApiError::Strange(error.to_string()))?;
    connection.send(request).await.map_err(transport_error)
}

fn certificate_error(why: &io::Error) -> ApiError {
    let errors =
        vec![format!("TLS certificate verification failed between this client and the server: {why}")];
    ApiError::Refused { status: StatusCode::FORBIDDEN, errors }
}

/// Converts a transport error. A rejected client certificate is detected here, because TLS 1.3 reports it
/// only at the first read.
fn transport_error(error: client::Error) -> ApiError {
    let cause = error.io_cause().filter(|cause| is_distrust(cause));
    cause.map_or_else(|| ApiError::Lost(error.to_string()), certificate_error)
}

impl Api {
    /// Returns a client for the API on a local Unix socket.
    pub fn new(socket: &Path) -> Self {
        Self(Servers::One(Transport::Socket(socket.to_owned())))
    }

    /// Returns a client for the API on another host.
    pub fn remote(remote: Remote) -> Self {
        Self(Servers::One(Transport::Remote(remote)))
    }

    /// Returns a client that finds the active HSM daemon among the local `socket` and the hosts of `remote`, and
    /// waits for a takeover. It follows a local standby's redirect with `certificate` or the default one.
    pub fn hsm(socket: Option<PathBuf>, remote: Option<Remote>, certificate: Option<PathBuf>) -> Self {
        Self(Servers::Daemons(Daemons::new(socket, remote, certificate)))
    }

    /// Changes how long a client from [`Self::hsm`] waits for a takeover.
    #[must_use]
    pub fn with_takeover_timeout(mut self, timeout: Duration) -> Self {
        if let Servers::Daemons(daemons) = &mut self.0 {
            daemons.takeover_timeout = timeout;
        }
        self
    }

    /// Sends a `GET` request and returns the envelope's `response`.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        Ok(self.request(Method::GET, path, None, Duration::ZERO).await?)
    }

    /// Like [`Self::get`], for a request that the server may hold for up to `time`.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub async fn get_waiting<T: DeserializeOwned>(&self, path: &str, time: Duration) -> Result<T, ApiError> {
        Ok(self.request(Method::GET, path, None, time).await?)
    }

    /// Sends a `POST` request and returns the envelope's `response`.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub async fn post<T: DeserializeOwned>(&self, path: &str, body: &Value) -> Result<T, ApiError> {
        Ok(self.request(Method::POST, path, Some(body), Duration::ZERO).await?)
    }

    /// Like [`Self::post`], for a request that the server may hold for up to `time`.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub async fn post_waiting<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &Value,
        time: Duration,
    ) -> Result<T, ApiError> {
        Ok(self.request(Method::POST, path, Some(body), time).await?)
    }

    /// Sends a `GET` request to one of the HALO-compatible endpoints, whose responses have no envelope.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub async fn get_plain<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        let (status, body) = self.exchange(Method::GET, path, None, RESPONSE_TIMEOUT).await?;
        if !status.is_success() {
            return Err(parse_rejection(status, &body).error);
        }
        serde_json::from_slice(&body).map_err(|error| ApiError::Strange(error.to_string()))
    }

    /// Sends a request that the server may take `time` longer than usual to complete, and returns the envelope's `response`.
    ///
    /// # Errors
    /// See [`Failure`].
    pub async fn request<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        time: Duration,
    ) -> Result<T, Failure> {
        let (status, body) = self.exchange(method, path, body, RESPONSE_TIMEOUT + time).await?;
        parse_envelope(status, &body)
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        timeout: Duration,
    ) -> Result<(StatusCode, Bytes), Failure> {
        let exchange = async {
            let response = self.send(method, path, body).await?;
            let status = response.status();
            match read_body(response.into_body(), MAX_RESPONSE_BYTES).await {
                Ok(body) => Ok((status, body)),
                Err(client::Error::TooLong) => {
                    Err(ApiError::Strange(format!("the body is longer than {MAX_RESPONSE_BYTES} bytes"))
                        .into())
                }
                Err(error) => Err(ApiError::Lost(error.to_string()).into()),
            }
        };
        tokio::time::timeout(timeout, exchange).await.unwrap_or_else(|_| {
            Err(ApiError::Lost(format!("no response within {} s", timeout.as_secs())).into())
        })
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Response<Incoming>, Failure> {
        let content_type = body.map(|_| "application/json");
        let body = body.map_or_else(Full::default, |body| Full::new(Bytes::from(body.to_string())));
        match &self.0 {
            Servers::One(server) => Ok(server.send_to_leader(method, path, content_type, body).await?),
            Servers::Daemons(daemons) => {
                daemons.send(&active_daemon::Request { method, path, content_type, body }).await
            }
        }
    }

    /// Runs `work`, which waits for the server that last responded, and abandons it if another daemon takes over.
    async fn unless_replaced<T>(
        &self,
        work: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        if let Servers::Daemons(daemons) = &self.0
            && let Some(daemon) = daemons.last_active()
        {
            return daemons.unless_replaced(&daemon, work).await;
        }
        work.await
    }

    /// Sends a `POST` request whose text body is streamed from `parts`. An error in `parts` aborts the
    /// request.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub async fn post_text<T: DeserializeOwned>(
        &self,
        path: &str,
        parts: mpsc::Receiver<io::Result<Bytes>>,
    ) -> Result<T, ApiError> {
        let server = match &self.0 {
            Servers::One(server) => server.clone(),
            Servers::Daemons(daemons) => {
                // The body can be sent only once, so find the active daemon with a query first.
                self.send(Method::GET, "/api/v1/hsm/movers", None).await?;
                daemons.last_active().ok_or_else(|| ApiError::Lost("no daemon is active".to_owned()))?
            }
        };
        let sending = server.send_body(Method::POST, path, Some("text/plain"), StreamedBody(parts));
        let response = self.unless_replaced(sending).await?;
        let status = response.status();
        let body = read_body(response.into_body(), MAX_RESPONSE_BYTES).await;
        let body = body.map_err(|error| ApiError::Lost(error.to_string()))?;
        Ok(parse_envelope(status, &body)?)
    }

    /// Calls `each` with the data of every event of a `text/event-stream`, until the server closes the
    /// stream.
    ///
    /// # Errors
    /// See [`ApiError`]. An error from `each` also ends the stream.
    pub async fn follow(
        &self,
        path: &str,
        mut each: impl FnMut(&str) -> Result<(), ApiError>,
    ) -> Result<(), ApiError> {
        let mut data = |line: &str| match line.strip_prefix("data:") {
            Some(data) => each(data.trim_start()),
            None => Ok(()),
        };
        self.lines(path, &mut data).await
    }

    /// Calls `each` with every line of a response as the line arrives.
    ///
    /// # Errors
    /// See [`ApiError`]. An error from `each` also ends the request. A truncated response is
    /// [`ApiError::Lost`].
    pub async fn lines(
        &self,
        path: &str,
        each: &mut dyn FnMut(&str) -> Result<(), ApiError>,
    ) -> Result<(), ApiError> {
        let response = self.send(Method::GET, path, None).await?;
        let status = response.status();
        let body = response.into_body();
        if !status.is_success() {
            let text = read_body(body, MAX_LINE_BYTES).await.unwrap_or_default();
            return Err(parse_rejection(status, &text).error);
        }
        self.unless_replaced(read_lines(body, each)).await
    }
}

async fn read_lines(
    mut body: Incoming,
    each: &mut dyn FnMut(&str) -> Result<(), ApiError>,
) -> Result<(), ApiError> {
    let mut rest: Vec<u8> = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| ApiError::Lost(error.to_string()))?;
        let Ok(data) = frame.into_data() else { continue };
        rest.extend_from_slice(&data);
        let mut begin = 0;
        while let Some(length) = memchr::memchr(b'\n', &rest[begin..]) {
            let line = String::from_utf8_lossy(&rest[begin..begin + length]);
            begin += length + 1;
            each(line.trim_end_matches('\r'))?;
        }
        rest.drain(..begin);
        if rest.len() > MAX_LINE_BYTES {
            return Err(ApiError::Strange(format!("a line is longer than {MAX_LINE_BYTES} bytes")));
        }
    }
    if rest.is_empty() { Ok(()) } else { each(&String::from_utf8_lossy(&rest)) }
}

/// Parses a response body and returns the envelope's `response`.
fn parse_envelope<T: DeserializeOwned>(status: StatusCode, body: &[u8]) -> Result<T, Failure> {
    if !status.is_success() {
        return Err(parse_rejection(status, body));
    }
    let envelope: Envelope =
        serde_json::from_slice(body).map_err(|error| ApiError::Strange(error.to_string()))?;
    serde_json::from_value(envelope.response).map_err(|error| ApiError::Strange(error.to_string()).into())
}

/// A request body that is streamed from a channel.
#[derive(Debug)]
struct StreamedBody(mpsc::Receiver<io::Result<Bytes>>);

impl Body for StreamedBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        self.0.poll_recv(cx).map(|part| part.map(|part| part.map(Frame::data)))
    }
}

/// Builds the error for a rejected request from a JSON or plain-text response body.
fn parse_rejection(status: StatusCode, body: &[u8]) -> Failure {
    let ErrorResponse { kind, mut errors } = ErrorResponse::parse(status, body).unwrap_or_else(|| {
        let text = String::from_utf8_lossy(&body[..body.len().min(4096)]);
        let text = text.trim();
        let errors = if text.is_empty() { Vec::new() } else { vec![text.to_owned()] };
        ErrorResponse { kind: None, errors }
    });
    if errors.is_empty() {
        errors.push(format!("the server returned HTTP status {status}"));
    }

    let envelope: Value = serde_json::from_slice(body).unwrap_or_default();
    let denied_operation = envelope.get("denied_operation").filter(|value| !value.is_null()).cloned();
    Failure { error: ApiError::Refused { status, errors }, kind, denied_operation }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_extracted_from_any_response_body() {
        let errors = |body: &str| match parse_rejection(StatusCode::CONFLICT, body.as_bytes()).error {
            ApiError::Refused { errors, .. } => errors,
            other => panic!("{other}"),
        };
        assert_eq!(errors(r#"{"errors":["a","b"],"success":false}"#), ["a", "b"]);
        assert_eq!(errors("Partner is deactivated.\n"), ["Partner is deactivated."]);
        assert_eq!(errors(""), ["the server returned HTTP status 409 Conflict"]);
        assert_eq!(errors("{}"), ["the server returned HTTP status 409 Conflict"]);
    }
}
