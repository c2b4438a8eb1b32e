//! HTTP client for the API of an HA manager or HSM daemon, over a Unix socket or TLS.

mod active_daemon;
mod error;
mod pool;
mod transport;

use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use coordinatool_http_client::{self as client, read_body};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Bytes, Frame, Incoming};
use hyper::{Method, Response, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::mpsc;

use self::active_daemon::Daemons;
pub use self::error::{ApiError, Failure};
use self::error::{parse_envelope, parse_rejection};
use self::transport::{MAX_LINE_BYTES, RepeatableRequest, Transport};
use crate::remote::Remote;

/// Size limit of a response body. The status of thousands of hosts takes a few MiB.
const MAX_RESPONSE_BYTES: usize = 256 << 20;
/// Timeout for a request that the server completes without waiting for anything.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// A client for the API of one HA manager or HSM daemon.
#[derive(Debug, Clone)]
pub struct Api(Servers);

#[derive(Debug, Clone)]
enum Servers {
    /// An HA manager, which may redirect to the leader, or a single HSM daemon.
    One(Transport),
    Daemons(Daemons),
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

    /// Returns a client that finds the active HSM daemon among the local `socket` and the hosts of `remote`,
    /// and waits for a takeover. It follows a local standby's redirect with `certificate` or the default one.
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

    /// Sends a request that the server may take `time` longer than usual to complete, and returns the
    /// envelope's `response`.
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
        let request = RepeatableRequest { method, path, content_type, body };
        match &self.0 {
            Servers::One(server) => Ok(server.send_to_leader(&request).await?),
            Servers::Daemons(daemons) => daemons.send(&request).await,
        }
    }

    /// Runs `work`, which waits for the server that last responded, and abandons it if another daemon takes
    /// over.
    async fn unless_taken_over<T>(
        &self,
        work: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        if let Servers::Daemons(daemons) = &self.0
            && let Some(daemon) = daemons.last_active()
        {
            return daemons.unless_taken_over(&daemon, work).await;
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
        let response = self.unless_taken_over(sending).await?;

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
        self.unless_taken_over(read_lines(body, each)).await
    }
}

/// Calls `each` with every line of the body as it arrives, without the line ending. Stops at the first error
/// of `each`. Fails if an incomplete line grows beyond `MAX_LINE_BYTES`. There is no timeout.
async fn read_lines(
    mut body: Incoming,
    each: &mut dyn FnMut(&str) -> Result<(), ApiError>,
) -> Result<(), ApiError> {
    let mut unfinished: Vec<u8> = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| ApiError::Lost(error.to_string()))?;
        // A frame without data holds HTTP trailers.
        let Ok(data) = frame.into_data() else { continue };
        unfinished.extend_from_slice(&data);

        // A frame can end in the middle of a line, which then waits in `unfinished` for the next frame.
        let mut line_start = 0;
        while let Some(length) = memchr::memchr(b'\n', &unfinished[line_start..]) {
            let line = String::from_utf8_lossy(&unfinished[line_start..line_start + length]);
            line_start += length + 1;
            each(line.trim_end_matches('\r'))?;
        }
        unfinished.drain(..line_start);

        if unfinished.len() > MAX_LINE_BYTES {
            return Err(ApiError::Strange(format!("a line is longer than {MAX_LINE_BYTES} bytes")));
        }
    }

    // The last line may lack its line ending.
    if unfinished.is_empty() { Ok(()) } else { each(&String::from_utf8_lossy(&unfinished)) }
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
