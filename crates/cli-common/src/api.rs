//! HTTP with the manager, over its unix socket or TLS.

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

use crate::console::complain;
use crate::remote::Remote;

/// No answer is longer: thousands of hosts with all that is known of them are a few MiB.
const MAX_ANSWER: usize = 256 << 20;
/// No event is longer.
const MAX_EVENT: usize = 1 << 20;
/// How long an answer may take that does not wait for anything.
const PATIENCE: Duration = Duration::from_secs(60);

/// How long it is waited for that a standby takes over, and how often that is looked at.
const TAKEOVER: Duration = Duration::from_secs(20);
const AGAIN: Duration = Duration::from_millis(250);

/// What went wrong with a request.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// Nobody to ask.
    #[error("no manager listens on {}: {why}", socket.display())]
    NoManager {
        /// Where.
        socket: PathBuf,
        /// Why not.
        why: io::Error,
    },
    /// This user may not ask.
    #[error("cannot reach the manager on {}: {why}; the socket is for its owner, root as a rule", socket.display())]
    Forbidden {
        /// Where.
        socket: PathBuf,
        /// What the system says.
        why: io::Error,
    },
    /// The connection broke, or took too long.
    #[error("lost the manager: {0}")]
    Lost(String),
    /// The manager said no.
    #[error("{}", errors.join("\n"))]
    Refused {
        /// With this code.
        status: StatusCode,
        /// For these reasons, at least one.
        errors: Vec<String>,
    },
    /// The answer makes no sense.
    #[error("the manager's answer cannot be read: {0}")]
    Strange(String),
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
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self { error, kind: None }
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

/// The manager.
#[derive(Debug, Clone)]
pub struct Api(Way);

#[derive(Debug, Clone)]
enum Way {
    Socket(PathBuf),
    Remote(Remote),
}

impl Way {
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
                Err(why) if is_distrust(&why) => Err(distrust(&why)),
                Err(why) => Err(ApiError::NoManager { socket: remote.to_string().into(), why }),
            },
        }
    }
}

fn distrust(why: &io::Error) -> ApiError {
    let errors = vec![format!("no trust between this certificate and the server's: {why}")];
    ApiError::Refused { status: StatusCode::FORBIDDEN, errors }
}

/// That our certificate is refused shows only at the first read.
fn lost(error: client::Error) -> ApiError {
    let cause = error.io_cause().filter(|cause| is_distrust(cause));
    cause.map_or_else(|| ApiError::Lost(error.to_string()), distrust)
}

impl Api {
    /// The manager that listens there.
    pub fn new(socket: &Path) -> Self {
        Self(Way::Socket(socket.to_owned()))
    }

    /// One on another host.
    pub fn remote(remote: Remote) -> Self {
        Self(Way::Remote(remote))
    }

    /// `GET`, and what is in the envelope.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        Ok(self.request(Method::GET, path, None, Duration::ZERO).await?)
    }

    /// `GET` of something that is answered after `time` at the latest.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub async fn get_waiting<T: DeserializeOwned>(&self, path: &str, time: Duration) -> Result<T, ApiError> {
        Ok(self.request(Method::GET, path, None, time).await?)
    }

    /// `POST`, and what is in the envelope.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub async fn post<T: DeserializeOwned>(&self, path: &str, body: &Value) -> Result<T, ApiError> {
        Ok(self.request(Method::POST, path, Some(body), Duration::ZERO).await?)
    }

    /// `POST` of something that is answered after `time` at the latest.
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

    /// `GET` of an answer without an envelope: HALO's.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub async fn get_plain<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        let (status, body) = self.whole(Method::GET, path, None, PATIENCE).await?;
        if !status.is_success() {
            return Err(refusal(status, &body).error);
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
        let (status, body) = self.whole(method, path, body, PATIENCE + time).await?;
        read(status, &body)
    }

    async fn whole(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        patience: Duration,
    ) -> Result<(StatusCode, Bytes), ApiError> {
        let whole = async {
            let response = self.send(method, path, body).await?;
            let status = response.status();
            match read_body(response.into_body(), MAX_ANSWER).await {
                Ok(body) => Ok((status, body)),
                Err(client::Error::TooLong) => {
                    Err(ApiError::Strange(format!("it is longer than {MAX_ANSWER} bytes")))
                }
                Err(error) => Err(ApiError::Lost(error.to_string())),
            }
        };
        tokio::time::timeout(patience, whole)
            .await
            .unwrap_or_else(|_| Err(ApiError::Lost(format!("no answer for {} s", patience.as_secs()))))
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Response<Incoming>, ApiError> {
        let kind = body.map(|_| "application/json");
        let body = body.map_or_else(Full::default, |body| Full::new(Bytes::from(body.to_string())));
        let until = Instant::now() + TAKEOVER;
        let mut waits = false;
        loop {
            let mut answer = self.send_body(method.clone(), path, kind, body.clone()).await;
            let leader = answer.as_ref().ok().and_then(|answer| self.redirected(answer));
            if let Some(leader) = &leader {
                answer = leader.send_body(method.clone(), path, kind, body.clone()).await;
            }
            let several =
                waits || leader.is_some() || matches!(&self.0, Way::Remote(remote) if remote.has_standbys());
            // Only what cannot have been done is sent again.
            let again = match &answer {
                Ok(answer) => {
                    answer.status() == StatusCode::TEMPORARY_REDIRECT
                        || (answer.status() == StatusCode::SERVICE_UNAVAILABLE
                            && answer.headers().contains_key(header::RETRY_AFTER))
                }
                Err(ApiError::NoManager { .. }) => leader.is_some(),
                Err(ApiError::Lost(_)) => several && method == Method::GET,
                Err(_) => false,
            };
            if !again || Instant::now() >= until {
                return answer;
            }
            if !std::mem::replace(&mut waits, true) {
                complain(&format!("no manager leads: waiting up to {} s for one", TAKEOVER.as_secs()));
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// The leader that a standby names.
    fn redirected(&self, answer: &Response<Incoming>) -> Option<Self> {
        let (Way::Remote(remote), StatusCode::TEMPORARY_REDIRECT) = (&self.0, answer.status()) else {
            return None;
        };
        remote.redirected(answer.headers().get(header::LOCATION)?.to_str().ok()?).map(Self::remote)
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
        let connection = Connection::start(self.0.connect().await?).await.map_err(lost)?;
        let mut request = Request::builder().method(method).uri(path).header("host", "coordinatool");
        if let Some(kind) = kind {
            request = request.header("content-type", kind);
        }
        let request = request.body(body).map_err(|error| ApiError::Strange(error.to_string()))?;
        connection.send(request).await.map_err(lost)
    }

    /// `POST` of a long text as it comes: an error in `parts` breaks it off.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub async fn post_text<T: DeserializeOwned>(
        &self,
        path: &str,
        parts: mpsc::Receiver<io::Result<Bytes>>,
    ) -> Result<T, ApiError> {
        let response = self.send_body(Method::POST, path, Some("text/plain"), Parts(parts)).await?;
        let status = response.status();
        let body = read_body(response.into_body(), MAX_ANSWER).await;
        let body = body.map_err(|error| ApiError::Lost(error.to_string()))?;
        Ok(read(status, &body)?)
    }

    /// A stream of events (`text/event-stream`): calls `each` with the data of each of them, until the manager ends it.
    ///
    /// # Errors
    /// See [`ApiError`]; what `each` returns ends the stream as well.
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

    /// A long answer: calls `each` with each of its lines as they come.
    ///
    /// # Errors
    /// See [`ApiError`]; what `each` returns ends it as well. An answer that is cut off is [`ApiError::Lost`].
    pub async fn lines(
        &self,
        path: &str,
        each: &mut dyn FnMut(&str) -> Result<(), ApiError>,
    ) -> Result<(), ApiError> {
        let response = self.send(Method::GET, path, None).await?;
        let status = response.status();
        let mut body = response.into_body();
        if !status.is_success() {
            let text = read_body(body, MAX_EVENT).await.unwrap_or_default();
            return Err(refusal(status, &text).error);
        }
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
            if rest.len() > MAX_EVENT {
                return Err(ApiError::Strange(format!("a line is longer than {MAX_EVENT} bytes")));
            }
        }
        if rest.is_empty() { Ok(()) } else { each(&String::from_utf8_lossy(&rest)) }
    }
}

/// What is in the envelope.
fn read<T: DeserializeOwned>(status: StatusCode, body: &[u8]) -> Result<T, Failure> {
    if !status.is_success() {
        return Err(refusal(status, body));
    }
    let envelope: Envelope =
        serde_json::from_slice(body).map_err(|error| ApiError::Strange(error.to_string()))?;
    serde_json::from_value(envelope.response).map_err(|error| ApiError::Strange(error.to_string()).into())
}

/// A body that comes in parts.
#[derive(Debug)]
struct Parts(mpsc::Receiver<io::Result<Bytes>>);

impl Body for Parts {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        self.0.poll_recv(cx).map(|part| part.map(|part| part.map(Frame::data)))
    }
}

/// The reasons in a refusal, whatever form they have.
fn refusal(status: StatusCode, body: &[u8]) -> Failure {
    let ErrorResponse { kind, mut errors } = ErrorResponse::parse(status, body).unwrap_or_else(|| {
        let text = String::from_utf8_lossy(&body[..body.len().min(4096)]);
        let text = text.trim();
        let errors = if text.is_empty() { Vec::new() } else { vec![text.to_owned()] };
        ErrorResponse { kind: None, errors }
    });
    if errors.is_empty() {
        errors.push(format!("the manager answered {status}"));
    }
    Failure { error: ApiError::Refused { status, errors }, kind }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_are_found() {
        let errors = |body: &str| match refusal(StatusCode::CONFLICT, body.as_bytes()).error {
            ApiError::Refused { errors, .. } => errors,
            other => panic!("{other}"),
        };
        assert_eq!(errors(r#"{"errors":["a","b"],"success":false}"#), ["a", "b"]);
        assert_eq!(errors("Partner is deactivated.\n"), ["Partner is deactivated."]);
        assert_eq!(errors(""), ["the manager answered 409 Conflict"]);
        assert_eq!(errors("{}"), ["the manager answered 409 Conflict"]);
    }
}
