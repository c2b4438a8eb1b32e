//! Sends `GET` requests to single hosts, and reads the certificates that they present.

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use coordinatool_base::duration::span;
use coordinatool_http_client::service_list::HostPort;
use coordinatool_http_client::{self as http, Connection, ErrorResponse, connect_tcp, connect_tls};
use coordinatool_tls::external::{self, ServerTrust};
use coordinatool_tls::pki::peer::Facts;
use coordinatool_tls::pki::{Identity, Trust};
use hyper::body::Bytes;
use hyper::{Request, StatusCode, header};
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::sync::Semaphore;

/// Limits the open files, and the memory for responses, on a site with thousands of servers.
const MAX_CONNECTIONS: usize = 256;
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// A listed service.
#[derive(Debug, Clone)]
pub(crate) struct Endpoint {
    /// The name of the host on which the service runs.
    pub name: String,
    pub address: HostPort,
    security: Security,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Security {
    Plain,
    /// The service has a server certificate for its address.
    Api,
    /// The service is an observer, which presents the certificate of the agent on the same server.
    Agent,
    /// For the web UI. This client does not verify the server's certificate, and presents no certificate
    /// itself. The web UI's certificate is often self-issued, and only public data is requested.
    Anonymous,
    /// For the web UI at a site with certificates. Both sides show the one from the site's authority.
    WebApi,
}

impl Endpoint {
    pub(super) fn of_api(address: &HostPort) -> Self {
        Self { name: address.host.clone(), address: address.clone(), security: Security::Api }
    }

    pub(super) fn of_web_ui(address: &HostPort) -> Self {
        Self { security: Security::Anonymous, ..Self::of_api(address) }
    }

    pub(super) fn with_certificate(&self) -> Self {
        Self { security: Security::WebApi, ..self.clone() }
    }

    pub(super) fn of_observer(name: &str, address: &HostPort, uses_tls: bool) -> Self {
        let security = if uses_tls { Security::Agent } else { Security::Plain };
        Self { name: name.to_owned(), address: address.clone(), security }
    }
}

/// The reason why a request has no usable response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error("cannot connect to port {port}: {source}")]
    Connect { port: u16, source: io::Error },
    #[error("the TLS handshake failed: {0}")]
    Tls(#[source] io::Error),
    /// With TLS 1.3, this error also occurs if the server rejects the client certificate.
    #[error("the connection failed: {}", cause_of(.0))]
    Lost(#[from] http::Error),
    #[error("no response within {}", span(*.0))]
    Timeout(Duration),
    #[error("the request was rejected: {0}")]
    Rejected(String),
    #[error("invalid response: {0}")]
    Invalid(#[from] serde_json::Error),
}

fn cause_of(error: &http::Error) -> String {
    error.io_cause().map_or_else(|| error.to_string(), ToString::to_string)
}

#[derive(Debug)]
pub(crate) struct Response {
    pub status: StatusCode,
    pub body: Bytes,
    pub certificate_expiry: Option<SystemTime>,
}

impl Response {
    /// Returns the body, if the request has succeeded.
    pub(crate) fn successful_body(&self) -> Result<&[u8], FetchError> {
        if self.status.is_success() {
            return Ok(&self.body);
        }
        let errors = ErrorResponse::parse(self.status, &self.body).map(|response| response.errors);
        let reason = errors.unwrap_or_default().into_iter().next();
        Err(FetchError::Rejected(reason.unwrap_or_else(|| format!("HTTP status {}", self.status))))
    }
}

/// An HTTP client for the listed services. All clones of a `Client` share one limit on connections.
#[derive(Debug, Clone)]
pub(crate) struct Client {
    identity: Option<Identity>,
    pub timeout: Duration,
    connections: Arc<Semaphore>,
}

impl Client {
    pub(super) fn new(identity: Option<Identity>, timeout: Duration) -> Self {
        Self { identity, timeout, connections: Arc::new(Semaphore::new(MAX_CONNECTIONS)) }
    }

    /// Runs `query` for all endpoints at the same time, and returns the results in the same order.
    pub(crate) async fn for_each<T, F>(
        &self,
        endpoints: Vec<Endpoint>,
        query: impl Fn(Self, Endpoint) -> F,
    ) -> Vec<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let mut tasks = tokio::task::JoinSet::new();
        for (index, endpoint) in endpoints.into_iter().enumerate() {
            let result = query(self.clone(), endpoint);
            tasks.spawn(async move { (index, result.await) });
        }

        let mut results = tasks.join_all().await;
        results.sort_by_key(|(index, _)| *index);
        results.into_iter().map(|(_, result)| result).collect()
    }

    pub(crate) async fn get(&self, endpoint: &Endpoint, path: &str) -> Result<Response, FetchError> {
        let _permit = self.connections.acquire().await;
        let response = tokio::time::timeout(self.timeout, self.exchange(endpoint, path)).await;
        response.map_err(|_| FetchError::Timeout(self.timeout))?
    }

    async fn exchange(&self, endpoint: &Endpoint, path: &str) -> Result<Response, FetchError> {
        let HostPort { host, port } = &endpoint.address;
        let stream = connect_tcp((host.as_str(), *port))
            .await
            .map_err(|source| FetchError::Connect { port: *port, source })?;

        let mut certificate_expiry = None;
        let mut connection = match self.tls_config(endpoint).map_err(FetchError::Tls)? {
            None => Connection::start(stream).await?,
            Some(config) => {
                let name = ServerName::try_from(host.clone()).map_err(io::Error::other);
                let stream = connect_tls(stream, name.map_err(FetchError::Tls)?, config).await;
                let stream = stream.map_err(FetchError::Tls)?;
                let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
                certificate_expiry =
                    chain.iter().flat_map(|one| Facts::parse(one)).map(|one| one.until).min();
                Connection::start(stream).await?
            }
        };

        let request =
            Request::get(path).header(header::HOST, endpoint.address.to_string()).body(Bytes::new());
        let request = request.map_err(|error| FetchError::Rejected(error.to_string()))?;
        let (status, body) = connection.fetch(request, MAX_RESPONSE_BYTES).await?;
        Ok(Response { status, body, certificate_expiry })
    }

    fn tls_config(&self, endpoint: &Endpoint) -> io::Result<Option<ClientConfig>> {
        let host = endpoint.address.host.as_str();
        let config = match (endpoint.security, &self.identity) {
            (Security::Plain, _) => return Ok(None),
            (Security::Anonymous, _) => {
                return external::client_config(AnyCertificate).map(Some).map_err(io::Error::other);
            }
            (Security::Api, Some(identity)) => identity.api_client_config(host),
            (Security::WebApi, Some(identity)) => identity.web_api_client_config(),
            (Security::Agent, Some(identity)) => {
                identity.client_config(&[&endpoint.name, host], &Trust::default())
            }
            (_, None) => return Err(io::Error::other("no client certificate is loaded")),
        };
        config.map(Some).map_err(io::Error::other)
    }
}

/// Trusts every certificate; see [`Security::Anonymous`].
#[derive(Debug)]
struct AnyCertificate;

impl ServerTrust for AnyCertificate {
    fn verify(
        &self,
        _certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _now: UnixTime,
    ) -> Result<(), rustls::Error> {
        Ok(())
    }
}
