//! Sends a request to one server, over a Unix socket or TLS.

use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use coordinatool_http_client::{self as client, Connection, Stream};
use coordinatool_tls::pki::is_distrust;
use http_body_util::Full;
use hyper::body::{Body, Bytes, Incoming};
use hyper::{Method, Request, Response, StatusCode, header};
use tokio::net::UnixStream;

use super::error::ApiError;
use crate::console::print_error;
use crate::remote::Remote;

/// Size limit of one line of a streamed response, and of an error response.
pub(super) const MAX_LINE_BYTES: usize = 1 << 20;
/// How long a request is retried while no manager is the leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
const LEADER_RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// A request that can be sent more than once.
pub(super) struct RepeatableRequest<'a> {
    pub method: Method,
    pub path: &'a str,
    pub content_type: Option<&'a str>,
    pub body: Full<Bytes>,
}

/// The address of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Transport {
    Socket(PathBuf),
    Remote(Remote),
}

impl Transport {
    pub(super) async fn connect(&self) -> Result<Box<dyn Stream>, ApiError> {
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

    /// Sends a request, and follows one redirect of a standby manager per attempt. While there is no leader,
    /// it prints a notice and retries for up to `LEADER_TIMEOUT`, and then returns the last result.
    pub(super) async fn send_to_leader(
        &self,
        request: &RepeatableRequest<'_>,
    ) -> Result<Response<Incoming>, ApiError> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        let mut has_announced_wait = false;
        loop {
            let mut result = self.send(request).await;
            let leader = result.as_ref().ok().and_then(|response| self.leader_in_redirect(response));
            if let Some(leader) = &leader {
                result = leader.send(request).await;
            }

            // Retry only if two conditions hold: the request cannot have changed anything, and a leader
            // election can explain the failure. A redirect, or a retry in an earlier pass, shows that there
            // are several managers.
            let was_redirected = leader.is_some();
            let has_several_managers = has_announced_wait || was_redirected || self.has_standbys();
            let should_retry = match &result {
                Ok(response) => is_without_leader(response),
                // The standby has named a leader that has just failed.
                Err(ApiError::NoManager { .. }) => was_redirected,
                // A command may have been executed before the connection was lost.
                Err(ApiError::Lost(_)) => has_several_managers && request.method == Method::GET,
                Err(_) => false,
            };
            if !should_retry || Instant::now() >= deadline {
                return result;
            }

            if !has_announced_wait {
                has_announced_wait = true;
                let seconds = LEADER_TIMEOUT.as_secs();
                print_error(&format!(
                    "no HA manager is the leader; waiting up to {seconds} s for an election"
                ));
            }
            tokio::time::sleep(LEADER_RETRY_INTERVAL).await;
        }
    }

    fn has_standbys(&self) -> bool {
        matches!(self, Self::Remote(remote) if remote.has_standbys())
    }

    async fn send(&self, request: &RepeatableRequest<'_>) -> Result<Response<Incoming>, ApiError> {
        self.send_body(request.method.clone(), request.path, request.content_type, request.body.clone()).await
    }

    /// Returns the leader if `response` is a redirect from a standby.
    fn leader_in_redirect(&self, response: &Response<Incoming>) -> Option<Self> {
        let (Self::Remote(remote), StatusCode::TEMPORARY_REDIRECT) = (self, response.status()) else {
            return None;
        };
        remote.redirected(response.headers().get(header::LOCATION)?.to_str().ok()?).map(Self::Remote)
    }

    pub(super) async fn send_body<B>(
        &self,
        method: Method,
        path: &str,
        content_type: Option<&str>,
        body: B,
    ) -> Result<Response<Incoming>, ApiError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        send_on(&mut start_http(self.connect().await?).await?, method, path, content_type, body).await
    }
}

pub(super) async fn start_http(stream: Box<dyn Stream>) -> Result<Connection, ApiError> {
    Connection::start(stream).await.map_err(transport_error)
}

pub(super) async fn send_on<B>(
    connection: &mut Connection,
    method: Method,
    path: &str,
    content_type: Option<&str>,
    body: B,
) -> Result<Response<Incoming>, ApiError>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let mut request = Request::builder().method(method).uri(path).header("host", "coordinatool");
    if let Some(content_type) = content_type {
        request = request.header("content-type", content_type);
    }
    let request = request.body(body).map_err(|error| ApiError::Strange(error.to_string()))?;
    connection.stream(request).await.map_err(transport_error)
}

/// Returns whether the response shows that the manager has found no leader, and therefore did not execute the
/// request.
fn is_without_leader(response: &Response<Incoming>) -> bool {
    match response.status() {
        StatusCode::TEMPORARY_REDIRECT => true,
        StatusCode::SERVICE_UNAVAILABLE => response.headers().contains_key(header::RETRY_AFTER),
        _ => false,
    }
}

fn certificate_error(why: &io::Error) -> ApiError {
    let why = coordinatool_tls::pki::describe_failure(why);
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
