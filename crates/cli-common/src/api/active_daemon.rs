//! Sends a request to the active one of several HSM daemons.
//!
//! Only connection attempts run in parallel. A request goes to one daemon at a time, and is repeated on
//! another daemon only if it is a `GET`, or if it provably had no effect.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use coordinatool_base::api_error::ErrorKind;
use coordinatool_http_client::{Connection, read_body};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::{Method, Response, StatusCode, header};
use serde::Deserialize;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::error::{ApiError, Failure, parse_envelope, parse_rejection};
use super::pool::Pool;
use super::transport::{MAX_LINE_BYTES, RepeatableRequest, Transport, send_on, start_http};
use crate::console::print_error;
use crate::remote::{NoCertificate, Remote, load_identity};
use crate::text::one_line;

/// How long a request waits for a takeover. With default settings, a takeover takes at most 10 s.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// A notice about the wait for an active daemon is printed only after this time, so that a quick switchover
/// prints nothing.
const NOTICE_DELAY: Duration = Duration::from_secs(1);
/// The next host is tried, in parallel, when a connection attempt has lasted this long.
const NEXT_HOST_DELAY: Duration = Duration::from_millis(300);
/// How often a daemon is probed while its response is pending, and the timeout of each probe.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The API route of the failover status. Unlike most routes, a standby also serves it.
const FAILOVER_PATH: &str = "/api/v1/hsm/failover";

/// The daemons of one file system.
#[derive(Debug, Clone)]
pub(super) struct Daemons {
    listed: Vec<Transport>,
    /// The value of `--certificate`. It is loaded only when a local standby names the active daemon.
    certificate: Option<PathBuf>,
    pub takeover_timeout: Duration,
    /// The daemon that last served a request. It is tried first.
    last_active: Arc<Mutex<Option<Transport>>>,
    pool: Arc<Pool>,
}

/// The part of a daemon's failover status that identifies the active daemon.
#[derive(Debug, Deserialize)]
struct FailoverStatus {
    name: String,
    active: Option<String>,
    serving: bool,
}

/// Why no daemon served a request in one pass through the hosts.
#[derive(Debug, Default)]
struct RoundFailures {
    /// The message of the first daemon that is a standby or is stopping.
    first_rejection: Option<String>,
    unreachable_active: Option<ActiveDaemonUnreachable>,
    errors: Vec<ApiError>,
}

/// The result of sending a request to one daemon.
enum Delivery {
    Response(Response<Incoming>),
    /// The request is a query or had no effect, so it may go to another daemon.
    SafeToRepeat(ApiError),
    /// The connection was lost after a command was sent.
    MayHaveExecuted(ApiError),
}

/// This client has no way to connect to the active daemon.
#[derive(Debug, thiserror::Error)]
#[error("run this command on {} ({obstacle})", one_line(active))]
struct ActiveDaemonUnreachable {
    active: String,
    obstacle: RedirectError,
}

/// The reason why a standby's redirect cannot be followed.
#[derive(Debug, thiserror::Error)]
enum RedirectError {
    #[error("the active daemon has no `api_listen`, so it accepts commands only on its own host")]
    NoAddress,
    #[error("its API address {0:?} is invalid")]
    InvalidAddress(String),
    #[error("to run the command on this host, you need a client certificate: {0}")]
    NoCertificate(#[from] NoCertificate),
}

impl Daemons {
    pub(super) fn new(socket: Option<PathBuf>, remote: Option<Remote>, certificate: Option<PathBuf>) -> Self {
        let hosts = remote.iter().flat_map(Remote::each_host).map(Transport::Remote);
        Self {
            listed: socket.map(Transport::Socket).into_iter().chain(hosts).collect(),
            certificate,
            takeover_timeout: TAKEOVER_TIMEOUT,
            last_active: Arc::default(),
            pool: Arc::default(),
        }
    }

    pub(super) fn last_active(&self) -> Option<Transport> {
        self.last_active.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the active daemon's response. If only standbys respond, the error has the kind `Standby`.
    pub(super) async fn send(&self, request: &RepeatableRequest<'_>) -> Result<Response<Incoming>, Failure> {
        if let Some(response) = self.try_open_connection(request).await {
            return Ok(response);
        }

        let started = Instant::now();
        let mut has_announced = false;
        loop {
            let mut failures = RoundFailures::default();
            if let Some(response) = self.try_each(request, &mut failures).await? {
                return Ok(response);
            }
            if !failures.may_succeed_later() || started.elapsed() >= self.takeover_timeout {
                return Err(failures.into_failure());
            }

            if started.elapsed() >= NOTICE_DELAY && !has_announced {
                has_announced = true;
                let seconds = self.takeover_timeout.as_secs();
                print_error(&format!(
                    "no active HSM daemon responds; waiting up to {seconds} s for a takeover"
                ));
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Sends a query on a connection that an earlier request has opened. A command always gets a new one: if the
    /// daemon had just closed the old one, nobody could tell whether the command was executed.
    async fn try_open_connection(&self, request: &RepeatableRequest<'_>) -> Option<Response<Incoming>> {
        if request.method != Method::GET {
            return None;
        }

        let daemon = self.last_active()?;
        let connection = self.pool.take(&daemon)?;
        match self.send_to(&daemon, connection, request).await {
            Delivery::Response(response) if response.status() != StatusCode::SERVICE_UNAVAILABLE => {
                Some(response)
            }
            _ => None,
        }
    }

    /// Tries each daemon once. Returns `None` if no daemon has served the request. The caller may then send
    /// the request again. `failures` collects the reasons. A daemon that serves the request is stored as the
    /// last active daemon.
    async fn try_each(
        &self,
        request: &RepeatableRequest<'_>,
        failures: &mut RoundFailures,
    ) -> Result<Option<Response<Incoming>>, Failure> {
        let mut candidates = self.most_likely_first();
        let mut untried = VecDeque::from(candidates.clone());
        let mut connecting = JoinSet::new();
        loop {
            // Connect in parallel, so that a slow attempt does not delay the next daemon. An attempt to reach
            // a host without power is slow, because that host does not refuse the connection.
            if let Some(daemon) = untried.pop_front() {
                connecting.spawn(async move { (daemon.connect().await, daemon) });
            }
            let (stream, daemon) = match timeout(NEXT_HOST_DELAY, connecting.join_next()).await {
                Err(_still_connecting) => continue,
                // No connection attempt is left.
                Ok(None) => return Ok(None),
                Ok(Some(attempt)) => attempt.map_err(|error| ApiError::Lost(error.to_string()))?,
            };

            let delivery = match async { start_http(stream?).await }.await {
                Ok(connection) => self.send_to(&daemon, connection, request).await,
                Err(error) => Delivery::SafeToRepeat(error),
            };

            match delivery {
                Delivery::MayHaveExecuted(error) => return Err(error.into()),
                Delivery::SafeToRepeat(error) => failures.errors.push(error),
                Delivery::Response(response) if response.status() == StatusCode::SERVICE_UNAVAILABLE => {
                    // A standby may name the active daemon, which is then tried next. No daemon is tried
                    // twice, so redirects cannot form a loop.
                    let redirect = self.record_rejection(&daemon, request, response, failures).await?;
                    if let Some(active) = redirect
                        && !candidates.contains(&active)
                    {
                        candidates.push(active.clone());
                        untried.push_front(active);
                    }
                }
                Delivery::Response(response) => {
                    *self.last_active.lock().unwrap_or_else(PoisonError::into_inner) = Some(daemon);
                    return Ok(Some(response));
                }
            }
        }
    }

    /// Returns the daemon that last served a request, and then the other listed daemons.
    fn most_likely_first(&self) -> Vec<Transport> {
        let mut daemons: Vec<Transport> = self.last_active().into_iter().collect();
        for daemon in &self.listed {
            if !daemons.contains(daemon) {
                daemons.push(daemon.clone());
            }
        }
        daemons
    }

    /// Records a response with the status 503 in `failures`, and returns the active daemon that it names.
    /// Fails if the request must not go to another daemon.
    async fn record_rejection(
        &self,
        daemon: &Transport,
        request: &RepeatableRequest<'_>,
        response: Response<Incoming>,
        failures: &mut RoundFailures,
    ) -> Result<Option<Transport>, Failure> {
        let (head, body) = response.into_parts();
        let location = head.headers.get(header::LOCATION).and_then(|value| value.to_str().ok());
        let body = read_body(body, MAX_LINE_BYTES).await.unwrap_or_default();
        let failure = parse_rejection(head.status, &body);

        let mut active = None;
        match failure.kind {
            Some(ErrorKind::Standby) => match self.redirect_target(daemon, location).await {
                Ok(target) => active = target,
                Err(error) => failures.unreachable_active = Some(error),
            },
            // A daemon that is handing over may have executed a command without storing its result, so only a
            // query may be repeated.
            Some(ErrorKind::Stopping) if request.method == Method::GET => {}
            // Other responses with the status 503 are returned as errors, and no other daemon is tried.
            _ => return Err(failure),
        }

        failures.first_rejection.get_or_insert_with(|| failure.error.to_string());
        Ok(active)
    }

    /// Sends the request on an open connection, and keeps that connection if a query succeeds.
    async fn send_to(
        &self,
        daemon: &Transport,
        mut connection: Connection,
        request: &RepeatableRequest<'_>,
    ) -> Delivery {
        let RepeatableRequest { method, path, content_type, body } = request;
        let sending = send_on(&mut connection, method.clone(), path, *content_type, body.clone());
        match self.unless_taken_over(daemon, sending).await {
            Ok(response) => {
                if method == Method::GET && response.status().is_success() {
                    self.pool.put(daemon, connection);
                }
                Delivery::Response(response)
            }
            Err(ApiError::Lost(cause)) if method != Method::GET => {
                Delivery::MayHaveExecuted(ApiError::Lost(format!(
                    "{cause}; the command may have been executed, so check its result before you repeat it"
                )))
            }
            Err(error) => Delivery::SafeToRepeat(error),
        }
    }

    /// Returns the active daemon that a standby has named, or `None` while no other daemon is active.
    async fn redirect_target(
        &self,
        standby: &Transport,
        location: Option<&str>,
    ) -> Result<Option<Transport>, ActiveDaemonUnreachable> {
        let obstacle = match self.daemon_at(standby, location) {
            Ok(active) => return Ok(Some(active)),
            Err(obstacle) => obstacle,
        };

        // The standby gave no usable address of the active daemon. That also happens during a takeover, and
        // then the caller should wait. To detect a takeover, ask the standby whether any daemon is active.
        match probe(standby).await {
            Some(Ok(FailoverStatus { name, active: Some(active), .. })) if active != name => {
                Err(ActiveDaemonUnreachable { active, obstacle })
            }
            _ => Ok(None),
        }
    }

    /// Returns the transport to the daemon that a standby's `Location` header names.
    fn daemon_at(&self, standby: &Transport, location: Option<&str>) -> Result<Transport, RedirectError> {
        let location = location.ok_or(RedirectError::NoAddress)?;
        let identity = match standby {
            Transport::Remote(remote) => remote.identity().clone(),
            Transport::Socket(_) => load_identity(self.certificate.as_deref())?,
        };
        match Remote::of_daemon(location, identity) {
            Some(active) => Ok(Transport::Remote(active)),
            None => Err(RedirectError::InvalidAddress(location.to_owned())),
        }
    }

    /// Runs `work`, which waits for `daemon`, and abandons it if that daemon is silent and another one is
    /// serving. A connection to a daemon that hangs, or whose host has lost power, does not fail by itself.
    pub(super) async fn unless_taken_over<T>(
        &self,
        daemon: &Transport,
        work: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let others: Vec<&Transport> = self.listed.iter().filter(|other| *other != daemon).collect();
        tokio::select! {
            biased;
            result = work => result,
            name = wait_for_successor(daemon, &others), if !others.is_empty() => {
                let cause = format!("the daemon does not respond, and {} has taken over", one_line(&name));
                Err(ApiError::Lost(cause))
            }
        }
    }
}

/// Waits until `daemon` is silent and one of the `others` is serving, and returns the name of that one.
async fn wait_for_successor(daemon: &Transport, others: &[&Transport]) -> String {
    loop {
        // A daemon that responds to a probe is slow but alive, so keep waiting for it.
        sleep(PROBE_INTERVAL).await;
        if matches!(probe(daemon).await, Some(Ok(_) | Err(ApiError::Refused { .. }))) {
            continue;
        }

        for other in others {
            if let Some(Ok(FailoverStatus { name, active, serving: true })) = probe(other).await
                && active.as_ref() == Some(&name)
            {
                return name;
            }
        }
    }
}

/// Queries a daemon's failover status. Returns `None` if the daemon does not respond within `PROBE_INTERVAL`.
async fn probe(daemon: &Transport) -> Option<Result<FailoverStatus, ApiError>> {
    let query = async {
        let response = daemon.send_body(Method::GET, FAILOVER_PATH, None, Full::<Bytes>::default()).await?;
        let status = response.status();
        let body = read_body(response.into_body(), MAX_LINE_BYTES).await;
        let body = body.map_err(|error| ApiError::Lost(error.to_string()))?;
        parse_envelope(status, &body).map_err(ApiError::from)
    };
    timeout(PROBE_INTERVAL, query).await.ok()
}

impl RoundFailures {
    /// Returns whether a takeover may be in progress. A rejected certificate does not go away by waiting.
    fn may_succeed_later(&self) -> bool {
        let is_certificate_error = |error: &ApiError| matches!(error, ApiError::Refused { .. });
        self.first_rejection.is_some()
            && self.unreachable_active.is_none()
            && !self.errors.iter().any(is_certificate_error)
    }

    fn into_failure(self) -> Failure {
        // The status tells `ApiError::is_temporary` whether waiting may help.
        let status = if self.may_succeed_later() {
            StatusCode::SERVICE_UNAVAILABLE
        } else {
            StatusCode::MISDIRECTED_REQUEST
        };
        let Some(rejection) = self.first_rejection else { return combine(self.errors).into() };

        let causes = self.errors.into_iter().map(|error| match error {
            ApiError::NoManager { socket, why } | ApiError::Forbidden { socket, why } => {
                format!("cannot connect to {}: {why}", socket.display())
            }
            ApiError::Lost(cause) => format!("lost the connection to a daemon: {cause}"),
            error => error.to_string(),
        });
        let advice = self.unreachable_active.map(|error| error.to_string());
        let parts: Vec<String> = [rejection].into_iter().chain(causes).chain(advice).collect();
        let error = ApiError::Refused { status, errors: vec![parts.join("; ")] };
        Failure { error, kind: Some(ErrorKind::Standby), denied_operation: None }
    }
}

/// Returns the most informative error. The result is "connection refused" only if all daemons refused the
/// connection.
fn combine(errors: Vec<ApiError>) -> ApiError {
    let mut addresses = Vec::new();
    let mut causes = Vec::new();
    for error in errors {
        let ApiError::NoManager { socket, why } = error else { return error };
        addresses.push(socket.display().to_string());
        causes.push(why);
    }
    let cause = causes.into_iter().min_by_key(|cause| cause.kind() == io::ErrorKind::ConnectionRefused);
    let why = cause.unwrap_or_else(|| io::ErrorKind::NotFound.into());
    ApiError::NoManager { socket: addresses.join(", ").into(), why }
}
