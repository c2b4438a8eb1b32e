//! The etcd client. It uses one member at a time, and switches to the next member after a failure.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_core::election::etcd::{Answer, Error, Request, patience};
use coordinatool_ha_core::election::{authentication, gateway};
use coordinatool_ha_model::config::{Etcd, EtcdUser};
use coordinatool_http_client::{Connection, connect_tcp, connect_tls};
use coordinatool_tls::pki::{Endpoint, Paths, Role, Trust};
use hyper::body::Bytes;
use hyper::http::request::Builder;

use super::login::Login;
use crate::names;

/// The size limit of a response. The largest response contains the whole state log.
const MAX_RESPONSE_BYTES: usize = 16 << 20;
/// A warning is raised when a member uses at least this fraction of its storage quota.
const QUOTA_WARNING_FRACTION: f64 = 0.5;
/// The shortest timeout of an authentication. etcd's bcrypt hash can take seconds on a busy machine.
const MIN_LOGIN_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub struct Client {
    /// Host and port of each member. Requests go to the first one.
    members: Vec<(String, u16)>,
    prefix: String,
    patience: Duration,
    tls: Option<Endpoint>,
    login: Option<Arc<Login>>,
    connection: Option<Connection>,
}

impl Client {
    /// Creates a client without connecting. Fails if the configured certificate cannot be loaded.
    pub fn new(cluster: &str, etcd: &Etcd) -> Result<Self, String> {
        let open =
            |file: &String| Endpoint::open(Role::Manager, Paths::beside(Path::new(file)), Trust::default());
        Ok(Self {
            members: etcd.members.clone(),
            prefix: format!("/coordinatool/{}/", cluster.replace('%', "%25").replace('/', "%2F")),
            patience: patience(etcd.lease),
            tls: etcd
                .certificate
                .as_ref()
                .map(open)
                .transpose()
                .map_err(|error| format!("{error} (cluster.etcd_certificate)"))?,
            login: None,
            connection: None,
        })
    }

    /// Sets the user as which the client authenticates when etcd requires it. Fails if the password file is
    /// unusable.
    pub fn with_user(self, user: Option<EtcdUser>) -> Result<Self, String> {
        Ok(Self { login: user.map(Login::new).transpose()?.map(Arc::new), ..self })
    }

    /// Returns a client with the same settings and a separate connection.
    pub fn with_new_connection(&self) -> Self {
        Self {
            members: self.members.clone(),
            prefix: self.prefix.clone(),
            tls: self.tls.clone(),
            login: self.login.clone(),
            connection: None,
            ..*self
        }
    }

    pub async fn ask(&mut self, request: &Request) -> Result<Answer, Error> {
        match self.ask_authenticated(request).await {
            Err(Error::Unavailable(why)) => {
                let why = authentication::with_advice(&why, &self.prefix);
                Err(Error::Unavailable(format!("{}: {why}", self.next_member())))
            }
            answer => answer,
        }
    }

    /// Sends a request, and repeats it once with a new token if etcd requires one. Authenticating only on
    /// demand lets an operator enable and disable authentication while the managers are running.
    async fn ask_authenticated(&mut self, request: &Request) -> Result<Answer, Error> {
        let answer = self.ask_once(request).await;
        let needs_token = matches!(&answer, Err(Error::Unavailable(why)) if authentication::needs_token(why));
        let Some(login) = self.login.clone().filter(|_| needs_token) else { return answer };
        let timeout = self.patience.max(MIN_LOGIN_TIMEOUT);
        let unreadable = |_| Error::Unavailable("reading `cluster.etcd_password_file` timed out".to_owned());
        let (path, body) = tokio::time::timeout(timeout, login.request()).await.map_err(unreadable)??;
        let response = self.exchange(hyper::Request::post(path), body.into(), timeout).await;
        login.answered(&response.map_err(|error| Error::Unavailable(error.to_string()))?)?;
        self.ask_once(request).await
    }

    async fn ask_once(&mut self, request: &Request) -> Result<Answer, Error> {
        let (path, body) = gateway::encode(&self.prefix, request);
        let mut post = hyper::Request::post(path);
        if let Some(token) = self.login.as_ref().and_then(|login| login.token()) {
            post = post.header(hyper::header::AUTHORIZATION, token);
        }
        let response = self.exchange(post, body.into(), self.patience).await;
        gateway::decode(&self.prefix, &response.map_err(|error| Error::Unavailable(error.to_string()))?)
    }

    /// Sends the request that revokes the lease, trying each member until one responds.
    pub async fn resign(&mut self, request: &Request) {
        for _ in 0..self.members.len() {
            if self.ask(request).await.is_ok() {
                return;
            }
        }
    }

    /// Returns warnings about unreachable members, members that are filling their quota, and expiring
    /// certificates.
    pub async fn warnings(&mut self) -> Vec<String> {
        let certificates = self.tls.iter().flat_map(Endpoint::warnings);
        let mut warnings: Vec<String> =
            certificates.map(|warning| format!("certificate for etcd: {warning}")).collect();
        for _ in 0..self.members.len() {
            let metrics = self.exchange(hyper::Request::get("/metrics"), Bytes::new(), self.patience).await;
            let member = self.next_member();
            match metrics.map(|text| gateway::quota_used(&String::from_utf8_lossy(&text))) {
                Ok(Some(used)) if used >= QUOTA_WARNING_FRACTION => warnings.push(format!(
                    "etcd at {member} uses {:.0} % of its quota, and failover stops working when \
                         it is full; compact and defragment it",
                    used * 100.0
                )),
                Ok(_) => {}
                Err(error) => warnings.push(format!("etcd at {member} does not respond: {error}")),
            }
        }
        warnings
    }

    /// Switches to the next member, and returns the name of the previous one.
    fn next_member(&mut self) -> String {
        let Some((host, port)) = self.members.first().cloned() else { return String::new() };
        self.connection = None;
        self.members.rotate_left(1);
        format!("{host} port {port}")
    }

    async fn exchange(&mut self, request: Builder, body: Bytes, timeout: Duration) -> io::Result<Bytes> {
        let exchange = async {
            let (host, port) = self.members.first().ok_or(io::ErrorKind::NotFound)?;
            let mut connection = match self.connection.take() {
                Some(connection) => connection,
                None => connect(host, *port, self.tls.as_ref()).await?,
            };
            let request = request.header("host", host).body(body).map_err(io::Error::other)?;
            // etcd's gateway reports errors in the body, so the status is not needed.
            let (_, bytes) = connection.fetch(request, MAX_RESPONSE_BYTES).await?;
            self.connection = Some(connection);
            Ok(bytes)
        };
        tokio::time::timeout(timeout, exchange).await?
    }
}

async fn connect(host: &str, port: u16, tls: Option<&Endpoint>) -> io::Result<Connection> {
    let config = match tls {
        Some(tls) => Some(tls.foreign_client_config().await?),
        None => None,
    };
    let stream = connect_tcp(&*names::addresses(host, port).await?).await?;
    let Some(config) = config else { return Ok(Connection::start(stream).await?) };
    let name = host.to_owned().try_into().map_err(io::Error::other)?;
    Ok(Connection::start(connect_tls(stream, name, config).await?).await?)
}
