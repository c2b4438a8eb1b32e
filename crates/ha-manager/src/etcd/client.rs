//! The etcd client. It uses one member at a time, and switches to the next member after a failure.

use std::io;
use std::path::Path;
use std::time::Duration;

use coordinatool_ha_core::election::etcd::{Answer, Error, Request, patience};
use coordinatool_ha_core::election::gateway;
use coordinatool_ha_model::config::Etcd;
use coordinatool_http_client::{Connection, connect_tcp, connect_tls};
use coordinatool_tls::pki::{Endpoint, Paths, Role, Trust};
use hyper::body::Bytes;
use hyper::http::request::Builder;

use crate::names;

/// The size limit of a response. The largest response contains the whole state log.
const MAX_RESPONSE_BYTES: usize = 16 << 20;
/// A warning is raised when a member uses at least this fraction of its storage quota.
const QUOTA_WARNING_FRACTION: f64 = 0.5;

#[derive(Debug)]
pub struct Client {
    /// Host and port of each member. Requests go to the first one.
    members: Vec<(String, u16)>,
    prefix: String,
    patience: Duration,
    tls: Option<Endpoint>,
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
            connection: None,
        })
    }

    /// Returns a client with the same settings and a separate connection.
    pub fn with_new_connection(&self) -> Self {
        Self {
            members: self.members.clone(),
            prefix: self.prefix.clone(),
            tls: self.tls.clone(),
            connection: None,
            ..*self
        }
    }

    pub async fn ask(&mut self, request: &Request) -> Result<Answer, Error> {
        let (path, body) = gateway::encode(&self.prefix, request);
        let answer = self.exchange(hyper::Request::post(path), body.into()).await;
        let answer = answer.map_err(|error| Error::Unavailable(error.to_string()));
        match answer.and_then(|bytes| gateway::decode(&self.prefix, &bytes)) {
            Err(Error::Unavailable(why)) => Err(Error::Unavailable(format!("{}: {why}", self.next_member()))),
            answer => answer,
        }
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
            let metrics = self.exchange(hyper::Request::get("/metrics"), Bytes::new()).await;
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

    async fn exchange(&mut self, request: Builder, body: Bytes) -> io::Result<Bytes> {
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
        tokio::time::timeout(self.patience, exchange).await?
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
