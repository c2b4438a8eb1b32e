//! The API of a standby. What its own administrator asks is passed on to the leader. Callers over TLS are sent there, since only
//! the leader knows what their certificates are good for.

use std::io;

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
use crate::api::{etcd, metrics};
use crate::handle::Leadership;
use crate::restart::EtcdSwitch;

/// Time to connect to the leader.
const CONNECT: std::time::Duration = std::time::Duration::from_secs(3);

#[derive(Clone)]
struct Context {
    leadership: watch::Receiver<Leadership>,
    /// `None` in tests without certificates.
    endpoint: Option<Endpoint>,
}

impl Sockets {
    /// Starts the tasks that answer while another manager leads.
    pub(crate) fn serve_standby(
        self,
        leadership: watch::Receiver<Leadership>,
        endpoint: Option<Endpoint>,
        switch: EtcdSwitch,
    ) {
        let context = Context { leadership, endpoint };
        let own = Router::new().route("/metrics", get(metrics::of_standby));
        let local =
            own.clone().fallback(forward).with_state(context.clone()).merge(etcd::router(Some(switch)));
        let remote = own.fallback(redirect).with_state(context);
        self.serve(local, (remote, StandbyRules), get(metrics::of_standby));
    }
}

impl Context {
    fn leader(&self) -> Option<Member> {
        self.leadership.borrow().leader.clone()
    }

    /// Nothing was done. `Retry-After` says that this may be over in a moment.
    fn unavailable(&self, why: &str) -> Response {
        let advice = "if that lasts, this manager goes on alone after `coordinatool-client ha etcd detach`";
        let trouble = self.leadership.borrow().trouble.clone();
        let text =
            trouble.map_or_else(|| why.to_owned(), |trouble| format!("{why}, and {trouble}; {advice}"));
        ([(header::RETRY_AFTER, "1")], Problem::new(ErrorKind::NoLeader, text)).into_response()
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

fn unreachable(leader: &Member, why: impl std::fmt::Display) -> Response {
    Problem::new(ErrorKind::LeaderUnreachable, format!("the manager on {} leads, but {why}", leader.host))
        .into_response()
}

const NO_ADDRESS: &str = "has no --api-listen: ask it there";
const NO_LEADER: &str = "no manager leads";

async fn redirect(State(context): State<Context>, uri: Uri) -> Response {
    let Some(leader) = context.leader() else { return context.unavailable(NO_LEADER) };
    let Some(address) = &leader.address else { return unreachable(&leader, NO_ADDRESS) };
    let location = format!("https://{address}{}", uri.path_and_query().map_or("/", |path| path.as_str()));
    let text = format!("this is a standby; the manager at {address} leads");
    ([(header::LOCATION, location)], Problem::new(ErrorKind::NotLeader, text)).into_response()
}

async fn forward((State(context), ConnectInfo(caller)): Operator<Context>, mut request: Request) -> Response {
    let Some(leader) = context.leader() else { return context.unavailable(NO_LEADER) };
    let Some(address) = &leader.address else { return unreachable(&leader, NO_ADDRESS) };
    let silent =
        |error: io::Error| context.unavailable(&format!("the leader at {address} does not answer ({error})"));
    let connection = match tokio::time::timeout(CONNECT, context.connect(address))
        .await
        .unwrap_or_else(|late| Err(late.into()))
    {
        Ok(connection) => connection,
        Err(error) if is_distrust(&error) => return unreachable(&leader, format!("is not trusted: {error}")),
        Err(error) => return silent(error),
    };
    // Two standbys may each take the other for the leader.
    let user = HeaderValue::try_from(caller.to_string()).unwrap_or(HeaderValue::from_static("unknown"));
    if request.headers_mut().insert(grant::USER, user).is_some() {
        return context.unavailable(NO_LEADER);
    }
    let reads = request.method() == Method::GET;
    let mut leadership = context.leadership.clone();
    let answer = tokio::select! {
        answer = connection.send(request) => answer.map_err(io::Error::from),
        _ = leadership.wait_for(|seen| seen.leader.as_ref() != Some(&leader)) => Err(io::Error::other("it leads no more")),
    };
    match answer {
        Ok(answer) if answer.status() == StatusCode::TEMPORARY_REDIRECT => context.unavailable(NO_LEADER),
        Ok(answer) => answer.map(Body::new),
        Err(error) if reads => silent(error),
        Err(error) => {
            unreachable(&leader, format!("did not answer ({error}): `status -v` tells whether it got this"))
        }
    }
}
