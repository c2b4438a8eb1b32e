//! Sends object_store's requests with the project's HTTP client, to a single server. Follows no redirects.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_http_client::{Connection, address, connect_tcp, connect_tls, read_body};
use http_body_util::{BodyExt, Limited};
use hyper::body::{Body, Bytes};
use hyper::header::{HOST, HeaderValue, USER_AGENT};
use hyper::{Request, Uri};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};

use crate::failure::{Attempt, Failure};

const MAX_ERROR_BYTES: usize = 64 << 10;
/// A page has up to 1000 keys of up to 1024 bytes.
const MAX_LISTING_BYTES: usize = 8 << 20;
/// Firewalls drop idle connections silently, and a request on such a connection would wait for its timeout.
const MAX_IDLE_TIME: Duration = Duration::from_secs(15);
const AGENT: HeaderValue =
    HeaderValue::from_static(concat!("coordinatool-mover/", env!("CARGO_PKG_VERSION")));

/// Trusts the authorities in the file `ca`, or else those of the system.
pub fn tls_config(ca: Option<&Path>) -> Result<Arc<ClientConfig>, String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(match ca {
        Some(path) => CertificateDer::pem_file_iter(path)
            .and_then(Iterator::collect)
            .map_err(|error| format!("cannot read the certificates in {}: {error}", path.display()))?,
        None => rustls_native_certs::load_native_certs().certs,
    });
    if let Some(path) = ca.filter(|_| roots.is_empty()) {
        return Err(format!("{} contains no certificate in PEM format", path.display()));
    }
    let builder = ClientConfig::builder_with_provider(coordinatool_tls::mover::provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()))
}

/// The time at which data was last sent or received.
#[derive(Debug, Clone)]
pub struct Activity(Arc<Mutex<Instant>>);

impl Activity {
    pub fn record(&self) {
        *self.0.lock() = Instant::now();
    }

    pub fn idle_time(&self) -> Duration {
        self.0.lock().elapsed()
    }

    fn observe<B: Body<Data = Bytes>>(self, body: B) -> impl Body<Data = Bytes, Error = B::Error> {
        body.map_frame(move |frame| {
            self.record();
            frame
        })
    }
}

type IdleConnection = Mutex<Option<(Connection, Instant)>>;

#[derive(Debug, Clone)]
pub struct Transport {
    origin: String,
    tls: Arc<ClientConfig>,
    idle: Option<Arc<IdleConnection>>,
    pub activity: Activity,
}

impl Transport {
    /// For consecutive requests on one runtime, which share a connection.
    pub fn new(origin: &str, tls: &Arc<ClientConfig>) -> Self {
        Self { idle: Some(Arc::default()), ..Self::without_reuse(origin, tls) }
    }

    /// For use on several runtimes. A connection works only while the runtime that opened it is running.
    pub fn without_reuse(origin: &str, tls: &Arc<ClientConfig>) -> Self {
        let activity = Activity(Arc::new(Mutex::new(Instant::now())));
        Self { origin: origin.to_owned(), tls: Arc::clone(tls), idle: None, activity }
    }

    /// Fails unless the response has a status of 2xx.
    pub async fn send<B>(&self, mut request: Request<B>) -> Attempt<HttpResponse>
    where
        B: Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static,
    {
        *request.uri_mut() = request.uri().path_and_query().cloned().map(Uri::from).unwrap_or_default();
        let host = HeaderValue::from_str(self.authority()).map_err(Failure::transport)?;
        request.headers_mut().extend([(HOST, host), (USER_AGENT, AGENT)]);
        let request = request.map(|body| self.activity.clone().observe(body));

        let failed = |error: io::Error| Failure::transport(format!("{}: {error}", self.origin));
        let mut connection = match self.idle.as_ref().and_then(|idle| idle.lock().take()) {
            Some((connection, since)) if since.elapsed() < MAX_IDLE_TIME => connection,
            _ => self.open().await.map_err(failed)?,
        };
        let response = connection.stream(request).await.map_err(|error| failed(error.into()))?;
        let status = response.status();
        if !status.is_success() {
            let body = read_body(response.into_body(), MAX_ERROR_BYTES).await;
            return Err(Failure::response(status, &body.map_err(|error| failed(error.into()))?));
        }
        let closes = response.headers().get("connection").is_some_and(|value| value == "close");
        if let Some(idle) = self.idle.as_ref().filter(|_| !closes) {
            *idle.lock() = Some((connection, Instant::now()));
        }
        let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, Failure::transport(error));
        Ok(response
            .map(|body| HttpResponseBody::new(self.activity.clone().observe(body).map_err(interrupted))))
    }

    fn authority(&self) -> &str {
        self.origin.rsplit('/').next().unwrap_or_default()
    }

    async fn open(&self) -> io::Result<Connection> {
        let uses_tls = !self.origin.starts_with("http://");
        let (name, port) = address::split(self.authority(), if uses_tls { 443 } else { 80 })
            .ok_or_else(|| io::Error::other("invalid host name"))?;
        let stream = connect_tcp((&*name.to_str(), port)).await?;
        if uses_tls {
            Ok(Connection::start(connect_tls(stream, name, (*self.tls).clone()).await?).await?)
        } else {
            Ok(Connection::start(stream).await?)
        }
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // S3 rejects chunked bodies, and `observe` hides the length from hyper.
        if !request.method().is_safe() {
            let length = request.body().content_length();
            request.headers_mut().insert("content-length", length.into());
        }
        let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type="));
        let response = match self.send(request).await {
            Ok(response) if is_listing => check_listing(response).await,
            response => response,
        };
        response.map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure))
    }
}

/// object_store reads any XML document as an empty listing, so a gateway's error page would look like lost data.
async fn check_listing(response: HttpResponse) -> Attempt<HttpResponse> {
    let (head, body) = response.into_parts();
    let body = Limited::new(body, MAX_LISTING_BYTES).collect().await.map_err(Failure::transport)?.to_bytes();
    if !String::from_utf8_lossy(&body).contains("<ListBucket") {
        return Err(Failure::transport("the response is not an S3 listing; check the endpoint"));
    }
    Ok(HttpResponse::from_parts(head, body.into()))
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
