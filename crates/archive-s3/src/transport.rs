//! Sends object_store's requests with the project's HTTP client, to a single server. Follows no redirects.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_http_client::{Connection, address, connect_tcp, connect_tls, read_body};
use http_body_util::{BodyExt, Limited};
use hyper::body::{Body, Bytes};
use hyper::header::{HOST, HeaderValue, USER_AGENT};
use hyper::{HeaderMap, Request, Uri};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cold::StorageState;
use crate::evidence::Receipt;
use crate::failure::{AttemptResult, Failure};
use crate::settings::Settings;

const MAX_ERROR_BYTES: usize = 64 << 10;
const MAX_PROXY_RESPONSE_BYTES: usize = 16 << 10;
/// A page has up to 1000 keys of up to 1024 bytes.
const MAX_LISTING_BYTES: usize = 8 << 20;
/// Firewalls drop idle connections silently, and a request on such a connection would wait for its timeout.
const MAX_IDLE_TIME: Duration = Duration::from_secs(15);
const AGENT: HeaderValue =
    HeaderValue::from_static(concat!("coordinatool-mover/", env!("CARGO_PKG_VERSION")));

/// The time at which data was last sent or received.
#[derive(Debug, Clone)]
pub(crate) struct Activity(Arc<Mutex<Instant>>);

impl Activity {
    fn new() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    pub(crate) fn record(&self) {
        *self.0.lock() = Instant::now();
    }

    pub(crate) fn idle_time(&self) -> Duration {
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Service {
    S3,
    InstanceMetadata,
}

#[derive(Debug, Clone)]
pub(crate) struct Transport {
    service: Service,
    origin: String,
    proxy: Option<String>,
    tls: Arc<ClientConfig>,
    idle: Option<Arc<IdleConnection>>,
    pub activity: Activity,
}

impl Transport {
    /// Creates a transport to the S3 server. Its requests share one connection, so they must run one after
    /// another on one runtime.
    pub(crate) fn to_s3(settings: &Settings, tls: &Arc<ClientConfig>) -> Self {
        Self {
            service: Service::S3,
            origin: settings.endpoint.clone(),
            proxy: settings.proxy.clone(),
            tls: Arc::clone(tls),
            idle: Some(Arc::default()),
            activity: Activity::new(),
        }
    }

    /// Creates a transport to the instance metadata service. This transport is used on several runtimes, so
    /// it keeps no connection open. A connection works only while the runtime that opened it is running.
    pub(crate) fn to_instance_metadata(origin: &str, tls: &Arc<ClientConfig>) -> Self {
        Self {
            service: Service::InstanceMetadata,
            origin: origin.to_owned(),
            proxy: None,
            tls: Arc::clone(tls),
            idle: None,
            activity: Activity::new(),
        }
    }

    /// Sends one request, without retries, and returns the response before its body has been read. Fails
    /// unless the status is 2xx. Only the path and the query of the request's URL are used: the server is
    /// always `origin`.
    pub(crate) async fn send<B>(&self, mut request: Request<B>) -> AttemptResult<HttpResponse>
    where
        B: Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static,
    {
        *request.uri_mut() = self.request_target(request.uri())?;
        let host = HeaderValue::from_str(authority(&self.origin)).map_err(Failure::transport)?;
        request.headers_mut().extend([(HOST, host), (USER_AGENT, AGENT)]);
        // Both bodies report their traffic to `activity`, so that only a silent server times out.
        let request = request.map(|body| self.activity.clone().observe(body));

        // Reuse the last connection, unless it has been idle so long that the server may have closed it.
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

        // Keep the connection for the next request, although the caller has yet to read the body from it.
        // `Connection::stream` waits until the connection is ready before it sends that request.
        let server_closes = response.headers().get("connection").is_some_and(|value| value == "close");
        if !server_closes && let Some(idle) = &self.idle {
            *idle.lock() = Some((connection, Instant::now()));
        }

        let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, Failure::transport(error));
        Ok(response
            .map(|body| HttpResponseBody::new(self.activity.clone().observe(body).map_err(interrupted))))
    }

    /// Returns the URL for the first line of a request. Only a proxy that reads the request needs the host
    /// there.
    fn request_target(&self, url: &Uri) -> AttemptResult<Uri> {
        let origin = if self.proxy.is_some() && !uses_tls(&self.origin) { &self.origin } else { "" };
        let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
        format!("{origin}{}{query}", url.path()).parse().map_err(Failure::transport)
    }

    async fn open(&self) -> io::Result<Connection> {
        let (name, port) = host_and_port(&self.origin)?;
        let stream = match &self.proxy {
            Some(proxy) => self
                .connect_through(proxy)
                .await
                .map_err(|error| io::Error::other(format!("the proxy {proxy}: {error}")))?,
            None => connect_tcp((&*name.to_str(), port)).await?,
        };

        if uses_tls(&self.origin) {
            Ok(Connection::start(connect_tls(stream, name, (*self.tls).clone()).await?).await?)
        } else {
            Ok(Connection::start(stream).await?)
        }
    }

    /// Connects to a proxy. For HTTPS, the proxy then opens a tunnel to the server. Plain HTTP requests go to
    /// the proxy itself.
    async fn connect_through(&self, proxy: &str) -> io::Result<TcpStream> {
        let (name, port) = host_and_port(proxy)?;
        let mut stream = connect_tcp((&*name.to_str(), port)).await?;
        if !uses_tls(&self.origin) {
            return Ok(stream);
        }

        let (name, port) = host_and_port(&self.origin)?;
        let host = name.to_str();
        let is_ipv6_address = host.contains(':');
        let server = if is_ipv6_address { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        stream.write_all(format!("CONNECT {server} HTTP/1.1\r\nHost: {server}\r\n\r\n").as_bytes()).await?;

        // Read single bytes, because everything after the empty line belongs to the tunnel.
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\n") {
            if response.len() == MAX_PROXY_RESPONSE_BYTES {
                return Err(io::Error::other("the response to CONNECT is too long"));
            }
            response.push(stream.read_u8().await?);
        }

        let response = String::from_utf8_lossy(&response);
        let status_line = response.lines().next().unwrap_or_default();
        // The line has the form `HTTP/1.1 200 Connection established`.
        match status_line.split(' ').nth(1) {
            Some(status) if status.starts_with('2') => Ok(stream),
            _ => Err(io::Error::other(format!("CONNECT was refused: {status_line}"))),
        }
    }
}

fn uses_tls(origin: &str) -> bool {
    !origin.starts_with("http://")
}

fn authority(origin: &str) -> &str {
    origin.rsplit('/').next().unwrap_or_default()
}

fn host_and_port(origin: &str) -> io::Result<(ServerName<'static>, u16)> {
    let default_port = if uses_tls(origin) { 443 } else { 80 };
    address::split(authority(origin), default_port).ok_or_else(|| io::Error::other("invalid host name"))
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // Set `Content-Length` explicitly. `observe` hides the length from hyper, which would then send a
        // chunked body, and S3 rejects chunked bodies.
        if !request.method().is_safe() {
            let length = request.body().content_length();
            request.headers_mut().insert("content-length", length.into());
        }
        let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type="));
        let reads_object = self.service == Service::S3 && request.method().is_safe();
        let response = match self.send(request).await {
            Ok(response) if is_listing => check_listing(response).await,
            Ok(response) if reads_object && !describes_object(response.headers()) => {
                Err(Failure::transport("the response is not an S3 object; check the endpoint"))
            }
            Ok(mut response) if reads_object => {
                // object_store drops these headers, but passes the extensions of a response on.
                let state = StorageState::from_headers(response.headers());
                response.extensions_mut().insert(state);
                Ok(response)
            }
            response => response,
        };
        response.map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure))
    }
}

/// Distinguishes an object from a gateway's maintenance page, which would look like a damaged copy.
fn describes_object(headers: &HeaderMap) -> bool {
    headers.keys().any(|name| name.as_str().starts_with("x-amz-"))
        || Receipt::from_headers(headers).is_some_and(|receipt| receipt.md5().is_some())
}

/// object_store reads any XML document as an empty listing, so a gateway's error page would look like lost
/// data.
async fn check_listing(response: HttpResponse) -> AttemptResult<HttpResponse> {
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
