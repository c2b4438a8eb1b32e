//! The state of one service on one host.

use std::time::SystemTime;

use coordinatool_base::api_error::ErrorKind;
use coordinatool_http_client::ErrorResponse;
use coordinatool_observer_api::report;
use coordinatool_observer_api::report::ObserverReport;
use coordinatool_policy_api::status::Status as PolicyStatus;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::certificates::KnownCertificate;
use super::client::{Client, Endpoint, FetchError, Response};

/// The names in JSON are a stable interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    HsmDaemon,
    Mover,
    PolicyEngine,
    HaManager,
    #[cfg_attr(not(feature = "ha"), allow(dead_code, reason = "this build cannot read the HA status"))]
    Agent,
    Observer,
    WebUi,
}

impl Kind {
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::HsmDaemon => "HSM daemon",
            Self::Mover => "mover",
            Self::PolicyEngine => "policy engine",
            Self::HaManager => "HA manager",
            Self::Agent => "HA agent",
            Self::Observer => "observer",
            Self::WebUi => "web UI",
        }
    }

    /// Returns the pattern of the service's systemd unit.
    pub(super) fn unit(self) -> &'static str {
        match self {
            Self::HsmDaemon => "'coordinatool@*'",
            Self::Mover => "'coordinatool-*mover@*'",
            Self::PolicyEngine => "'coordinatool-policy*'",
            Self::HaManager => "coordinatool-ha",
            Self::Agent => "coordinatool-agent",
            Self::Observer => "coordinatool-observer",
            Self::WebUi => "coordinatool-web",
        }
    }

    /// Returns the URL path that reports the service's state. Movers are listed in the status of the HSM
    /// daemon, and agents in the status of the HA manager.
    pub(crate) fn path(self) -> &'static str {
        match self {
            Self::HsmDaemon | Self::Mover => "/api/v1/hsm/status",
            Self::PolicyEngine => "/api/v1/policy/status",
            Self::HaManager | Self::Agent => "/api/v1/ha/status",
            Self::Observer => report::PATH,
            Self::WebUi => coordinatool_web_api::SUMMARY_PATH,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum State {
    /// This is the active instance of its group. The group may have no standbys.
    Active,
    Standby,
    /// The service has no standbys by design.
    Running,
    /// The instance responds, but does not do all its work, for this reason.
    Degraded(String),
    /// The instance does not respond, or rejects the query, for this reason.
    Unreachable(String),
}

impl State {
    /// Returns the name of the state. These names are a stable interface.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Standby => "standby",
            Self::Running => "running",
            Self::Degraded(_) => "degraded",
            Self::Unreachable(_) => "unreachable",
        }
    }
}

#[derive(Debug)]
pub(crate) struct Instance {
    pub kind: Kind,
    pub endpoint: Endpoint,
    pub state: State,
    pub version: Option<String>,
    pub certificate_expiry: Option<SystemTime>,
    /// The status of a daemon, an engine or a manager, if this instance has returned one.
    pub status: Option<Value>,
}

#[derive(Deserialize)]
pub(super) struct Envelope<T> {
    pub response: T,
}

pub(super) async fn query_all(client: &Client, kind: Kind, endpoints: Vec<Endpoint>) -> Vec<Instance> {
    let query = |client: Client, endpoint: Endpoint| async move {
        let response = client.get(&endpoint, kind.path()).await;
        Instance::new(kind, endpoint, response)
    };
    client.for_each(endpoints, query).await
}

impl Instance {
    pub(super) fn without_response(kind: Kind, endpoint: Endpoint) -> Self {
        Self { kind, endpoint, state: State::Running, version: None, certificate_expiry: None, status: None }
    }

    pub(super) fn new(kind: Kind, endpoint: Endpoint, response: Result<Response, FetchError>) -> Self {
        let mut instance = Self::without_response(kind, endpoint);
        let state = response.and_then(|response| instance.read(&response));
        instance.state = state.unwrap_or_else(|error| State::Unreachable(error.to_string()));
        instance
    }

    /// Stores the data of a response, and returns the state that it shows.
    fn read(&mut self, response: &Response) -> Result<State, FetchError> {
        self.certificate_expiry = response.certificate_expiry;
        if is_from_standby(response) {
            return Ok(State::Standby);
        }

        let body = response.successful_body()?;
        match self.kind {
            Kind::WebUi => Ok(State::Running),
            Kind::Observer => Ok(self.read_observer(serde_json::from_slice(body)?)),
            Kind::PolicyEngine => self.read_engine(serde_json::from_slice::<Envelope<Value>>(body)?.response),
            Kind::HsmDaemon | Kind::Mover | Kind::HaManager | Kind::Agent => {
                let status = serde_json::from_slice::<Envelope<Value>>(body)?.response;
                self.version = status["version"].as_str().map(str::to_owned);
                self.status = Some(status);
                Ok(State::Active)
            }
        }
    }

    fn read_observer(&mut self, report: ObserverReport<IgnoredAny>) -> State {
        self.version = report.version;
        let mut sources = report.sources.into_iter();
        match sources.find_map(|(name, source)| Some((name, source.problem?))) {
            Some((name, problem)) => State::Degraded(format!("cannot read the source {name}: {problem}")),
            None => State::Running,
        }
    }

    fn read_engine(&mut self, response: Value) -> Result<State, FetchError> {
        let status = PolicyStatus::deserialize(&response)?;
        self.version = Some(status.engine.version);
        self.status = Some(response);
        Ok(match (status.index, status.engine.standby) {
            (Some(_), _) => State::Active,
            (None, Some(_)) => State::Standby,
            (None, None) => State::Degraded("it is neither active nor a standby".to_owned()),
        })
    }

    /// Returns the host and the state, for a message.
    pub(crate) fn describe(&self) -> String {
        match &self.state {
            State::Degraded(cause) | State::Unreachable(cause) => format!("{}: {cause}", self.endpoint.name),
            state => format!("{}: {}", self.endpoint.name, state.name()),
        }
    }

    pub(super) fn known_certificate(&self) -> Option<KnownCertificate> {
        Some(KnownCertificate {
            host: self.endpoint.name.clone(),
            name: format!("that of the {}", self.kind.label()),
            expires: self.certificate_expiry?,
            is_authority: false,
        })
    }
}

/// Returns whether `response` is an error with which a standby daemon or manager rejects a status query.
fn is_from_standby(response: &Response) -> bool {
    if response.status.is_success() {
        return false;
    }
    let kind = ErrorResponse::parse(response.status, &response.body).and_then(|error| error.kind);
    matches!(
        kind,
        Some(ErrorKind::Standby | ErrorKind::NotLeader | ErrorKind::NoLeader | ErrorKind::LeaderUnreachable)
    )
}
