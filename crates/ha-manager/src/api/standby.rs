//! The API of a standby manager. Requests on the Unix socket are forwarded to the leader. Callers over TLS
//! are redirected to the leader, because only the leader has the configuration that defines their
//! permissions.

use std::io;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_ha_core::election::Member;
use coordinatool_http::caller::Operator;
use coordinatool_http::envelope::Problem;
use coordinatool_http::grant;
use coordinatool_http_client::{Connection, connect_tcp};
use coordinatool_tls::pki::{Endpoint, is_distrust};
use tokio::net::UnixStream;
use tokio::sync::watch;

use super::Sockets;
use super::rules::StandbyRules;
use crate::api::{config, etcd, metrics, sent_files};
use crate::configuration::WorkingCopy;
use crate::handle::Leadership;
use crate::restart::EtcdSwitch;

/// The timeout for connecting to the leader.
const CONNECT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

#[derive(Clone)]
struct Context {
    leadership: watch::Receiver<Leadership>,
    /// `None` in tests without certificates.
    endpoint: Option<Endpoint>,
}

impl Sockets {
    /// Starts the tasks that serve the API while this manager is a standby.
    pub(crate) fn serve_standby(
        self,
        leadership: watch::Receiver<Leadership>,
        endpoint: Option<Endpoint>,
        switch: EtcdSwitch,
        files: Arc<WorkingCopy>,
    ) {
        let context = Context { leadership, endpoint };
        let own = Router::new().route("/metrics", get(metrics::of_standby));
        let local =
            own.clone().fallback(forward).with_state(context.clone()).merge(etcd::router(Some(switch)));
        let local = sent_files::sending(local, Arc::clone(&files)).merge(config::local_router(files));
        let remote = own.fallback(redirect).with_state(context);
        self.serve(local, (remote, StandbyRules), get(metrics::of_standby));
    }
}

impl Context {
    fn leader(&self) -> Option<Member> {
        self.leadership.borrow().leader.clone()
    }

    /// Returns the error for a request that had no effect because no leader is available. `Retry-After` marks
    /// the condition as temporary.
    fn retry_later(&self, why: &str) -> Response {
        let advice = "if this persists, check that most etcd members run and reach each other from the addresses of \
            their host names, or run `ctool ha etcd detach` to let this manager continue without etcd";
        let takeover_obstacle = self.leadership.borrow().takeover_obstacle.clone();
        let text = takeover_obstacle.map_or_else(
            || why.to_owned(),
            |takeover_obstacle| format!("{why}, and {takeover_obstacle}; {advice}"),
        );
        ([(header::RETRY_AFTER, "1")], Problem::new(ErrorKind::NoLeader, text)).into_response()
    }

    fn retry_later_because_unresponsive(&self, address: &str, error: &io::Error) -> Response {
        self.retry_later(&format!("the leader at {address} does not respond ({error})"))
    }

    async fn connect(&self, address: &str) -> io::Result<Connection> {
        let Some(endpoint) = &self.endpoint else {
            return Ok(Connection::start(UnixStream::connect(address).await?).await?);
        };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let stream = connect_tcp(address).await?;
        Ok(Connection::start(endpoint.connect_to_api(host, stream).await?).await?)
    }
}

fn leader_unreachable(leader: &Member, why: impl std::fmt::Display) -> Response {
    Problem::new(
        ErrorKind::LeaderUnreachable,
        format!("the manager on {} is the leader, but {why}", leader.host),
    )
    .into_response()
}

const NO_ADDRESS: &str = "it was started without --api-listen; run the command on the leader's host";
const NO_LEADER: &str = "no manager is the leader";

async fn redirect(State(context): State<Context>, uri: Uri) -> Response {
    let Some(leader) = context.leader() else { return context.retry_later(NO_LEADER) };
    let Some(address) = &leader.address else { return leader_unreachable(&leader, NO_ADDRESS) };
    let location = format!("https://{address}{}", uri.path_and_query().map_or("/", |path| path.as_str()));
    let text = format!("this manager is a standby; the leader is at {address}");
    ([(header::LOCATION, location)], Problem::new(ErrorKind::NotLeader, text)).into_response()
}

/// Passes a request from the Unix socket on to the leader, under the caller's name, and returns the response.
/// Only connecting has a timeout. After an error, a command may have been executed all the same.
async fn forward((State(context), ConnectInfo(caller)): Operator<Context>, mut request: Request) -> Response {
    let Some(leader) = context.leader() else { return context.retry_later(NO_LEADER) };
    let Some(address) = &leader.address else { return leader_unreachable(&leader, NO_ADDRESS) };

    let connection = tokio::time::timeout(CONNECT_TIMEOUT, context.connect(address)).await;
    let connection = match connection.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(connection) => connection,
        Err(error) if is_distrust(&error) => {
            return leader_unreachable(&leader, format!("TLS authentication with it failed: {error}"));
        }
        Err(error) => return context.retry_later_because_unresponsive(address, &error),
    };

    // Never forward a request twice: two standbys may each consider the other to be the leader. A request
    // that already has the user header counts as forwarded.
    let user = HeaderValue::try_from(caller.to_string()).unwrap_or(HeaderValue::from_static("unknown"));
    let was_forwarded = request.headers_mut().insert(grant::USER, user).is_some();
    if was_forwarded {
        return context.retry_later(NO_LEADER);
    }

    // A leader that hangs may never close the connection, so also stop waiting when it is replaced.
    let is_read_only = request.method() == Method::GET;
    let mut leadership = context.leadership.clone();
    let response = tokio::select! {
        response = connection.send(request) => response.map_err(io::Error::from),
        _ = leadership.wait_for(|current| current.leader.as_ref() != Some(&leader)) => {
            Err(io::Error::other("it lost the leadership"))
        }
    };

    match response {
        // The supposed leader has become a standby.
        Ok(response) if response.status() == StatusCode::TEMPORARY_REDIRECT => context.retry_later(NO_LEADER),
        Ok(response) => response.map(Body::new),
        // The client may retry a read. A command may have been executed, so it gets no `Retry-After`.
        Err(error) if is_read_only => context.retry_later_because_unresponsive(address, &error),
        Err(error) => {
            let advice = "run `ctool ha status -v` to see whether it received the command";
            leader_unreachable(&leader, format!("it did not respond ({error}); {advice}"))
        }
    }
}
