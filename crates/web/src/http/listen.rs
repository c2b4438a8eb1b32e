//! Listens for HTTPS from browsers, and on a Unix socket for a reverse proxy. Plain HTTP over TCP is
//! rejected, so passwords never cross the network unencrypted.

use std::fs::{self, Permissions};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use axum::Router;
use coordinatool_system::accept::{self, Listener};
use coordinatool_tls::pki::{Endpoint, WEB_API_PROTOCOL};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use rustls::ServerConfig;
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;

use super::App;
use super::certificate::{Certificate, host_name};
use crate::config::Config;
use crate::files::at;

const PORT: u16 = 8043;
const MAX_CONNECTIONS: usize = 2048;
const MAX_CONNECTIONS_PER_ADDRESS: usize = 512;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Timeout for the TLS handshake and the request headers. It is also the HTTP/2 keepalive interval.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// Every connection is closed after this time, including one that never sent a request. Browsers reconnect
/// automatically.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(600);
const CERTIFICATE_RELOAD_INTERVAL: Duration = Duration::from_secs(600);
/// The first byte of a TLS handshake record (RFC 8446, 5.1).
const TLS_HANDSHAKE_BYTE: u8 = 22;
const HTTPS_REQUIRED_RESPONSE: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\n\r\nThe web UI requires HTTPS. Use a URL that begins with https://\n";

/// The other end of a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Peer {
    /// The reverse proxy, on the Unix socket.
    Proxy,
    Client(IpAddr),
}

impl Peer {
    pub(crate) fn address(self) -> Option<IpAddr> {
        match self {
            Self::Proxy => None,
            Self::Client(address) => Some(address),
        }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Proxy => f.write_str("the proxy"),
            Self::Client(address) => address.fmt(f),
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Protocol {
    Http1,
    Http2,
}

/// What the HTTPS port serves.
#[derive(Clone)]
struct Https {
    tls: Arc<ServerConfig>,
    router: Router,
    /// For `ctool`, if the site has certificates.
    for_certificates: Option<(Endpoint, Router)>,
}

/// Binds the configured sockets and spawns the tasks that serve them until the process exits. Returns the URL
/// of the HTTPS port, or `None` if only a proxy can connect.
pub(crate) async fn listen(config: &Config, directory: &Path, app: App) -> io::Result<Option<String>> {
    let app = Arc::new(app);
    tokio::spawn(app.clone().clean_caches());

    let for_certificates =
        app.apis.certificate().map(|tls| (tls.clone(), super::certificate_router(app.clone())));
    let router = super::router(app);
    if let Some(path) = &config.proxy_socket {
        tokio::spawn(serve_proxy(bind(path).map_err(at(path))?, router.clone()));
        tracing::info!("listening for a proxy on {}", path.display());
        // Behind a proxy, the HTTPS port is opened only if web.conf asks for it.
        if config.listen.is_none() {
            return Ok(None);
        }
    }

    let address = config.listen.unwrap_or(SocketAddr::from(([0; 4], PORT)));
    let certificate = choose_certificate(config, directory, address.ip());
    let tls = certificate.load()?;
    let listener = TcpListener::bind(address).await.map_err(|error| {
        io::Error::other(format!("cannot listen on {address}: {error}; check `listen` in web.conf"))
    })?;

    let url = format!("https://{}/", url_authority(listener.local_addr()?));
    tracing::info!("coordinatool {} listening on {url}", coordinatool_base::VERSION);
    tokio::spawn(serve_https(listener, Https { tls, router, for_certificates }, certificate));
    Ok(Some(url))
}

/// Returns the configured HTTPS certificate, or else a self-issued one in the state `directory`.
fn choose_certificate(config: &Config, directory: &Path, address: IpAddr) -> Certificate {
    if let Some(certificate) = &config.https_certificate {
        let key = config.https_key.clone().unwrap_or(certificate.with_extension("key"));
        return Certificate::Given { certificate: certificate.clone(), key };
    }

    let directory = directory.join("tls");
    tracing::info!(
        "using a self-issued HTTPS certificate; to avoid browser warnings, import {}/ca.crt or set \
         https_certificate in web.conf",
        directory.display()
    );
    Certificate::Own { directory, address }
}

/// Returns the `HOST:PORT` at which a browser can reach a listening address.
fn url_authority(address: SocketAddr) -> String {
    if address.ip().is_unspecified() {
        format!("{}:{}", host_name(), address.port())
    } else {
        address.to_string()
    }
}

fn bind(path: &Path) -> io::Result<UnixListener> {
    if path.symlink_metadata().is_ok_and(|found| found.file_type().is_socket()) {
        fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    // Restrict access: any process that can connect to this socket can impersonate any user.
    fs::set_permissions(path, Permissions::from_mode(0o660))?;
    Ok(listener)
}

fn connections<L: Listener>(listener: L) -> accept::Incoming<L> {
    accept::Incoming::new(listener, "cannot accept a connection").retry_delay(ACCEPT_RETRY_DELAY)
}

async fn serve_proxy(listener: UnixListener, router: Router) {
    let serve_connection = |stream, _| {
        let serving = serve_http(stream, Protocol::Http1, Peer::Proxy, router.clone());
        async move {
            if let Err(error) = serving.await {
                tracing::debug!("connection from the proxy failed: {error}");
            }
        }
    };
    connections(listener).serve(tokio::spawn, serve_connection).await;
}

/// Accepts HTTPS connections forever, and serves each in its own task. A connection beyond
/// `MAX_CONNECTIONS_PER_ADDRESS` is closed without a response.
async fn serve_https(listener: TcpListener, mut https: Https, certificate: Certificate) {
    let mut certificate_loaded_at = Instant::now();
    let serve_connection = |stream, from: SocketAddr| {
        // A renewed certificate takes effect without a restart.
        if certificate_loaded_at.elapsed() > CERTIFICATE_RELOAD_INTERVAL {
            certificate_loaded_at = Instant::now();
            match certificate.load() {
                Ok(reloaded) => https.tls = reloaded,
                Err(error) => {
                    tracing::warn!("cannot reload the HTTPS certificate; keeping the previous one: {error}");
                }
            }
        }

        let serving = serve_tls(stream, https.clone(), Peer::Client(from.ip()));
        async move {
            if let Err(error) = serving.await {
                tracing::debug!("connection from {from} failed: {error}");
            }
        }
    };

    connections(listener)
        .max_connections(MAX_CONNECTIONS)
        .max_connections_per_address(MAX_CONNECTIONS_PER_ADDRESS)
        .serve(tokio::spawn, serve_connection)
        .await;
}

async fn serve_tls(mut stream: TcpStream, https: Https, peer: Peer) -> io::Result<()> {
    stream.set_nodelay(true)?;

    let mut first_bytes = [0; 4096];
    timeout(CLIENT_TIMEOUT, stream.peek(&mut first_bytes)).await??;
    if first_bytes[0] != TLS_HANDSHAKE_BYTE {
        // Read the request first. Closing a socket with unread data sends a reset, and the client would lose
        // the response.
        stream.try_read(&mut first_bytes)?;
        return stream.write_all(HTTPS_REQUIRED_RESPONSE).await;
    }

    let handshake = timeout(CLIENT_TIMEOUT, LazyConfigAcceptor::new(Acceptor::default(), stream)).await??;
    let offers_certificate =
        handshake.client_hello().alpn().is_some_and(|mut names| names.any(|name| name == WEB_API_PROTOCOL));
    let (tls, router) = match https.for_certificates {
        Some((endpoint, router)) if offers_certificate => {
            (Arc::new(endpoint.web_api_server_config().await?), router)
        }
        _ => (https.tls, https.router),
    };

    let stream = timeout(CLIENT_TIMEOUT, handshake.into_stream(tls)).await??;
    let (_, session) = stream.get_ref();
    let protocol = if session.alpn_protocol() == Some(b"h2") { Protocol::Http2 } else { Protocol::Http1 };
    serve_http(stream, protocol, peer, router).await
}

/// Serves HTTP on one connection, from a browser or from the proxy. After `MAX_CONNECTION_AGE`, the
/// connection is shut down gracefully, so that idle clients cannot use up the limits on connections.
async fn serve_http(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    protocol: Protocol,
    peer: Peer,
    router: Router,
) -> io::Result<()> {
    let stream = TokioIo::new(stream);
    let router = TowerToHyperService::new(router);
    // The handlers need the peer to limit logins, and to trust `Remote-User` only from the proxy.
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        request.extensions_mut().insert(peer);
        router.call(request)
    });

    match protocol {
        Protocol::Http1 => {
            let mut server = http1::Builder::new();
            server.timer(TokioTimer::new()).header_read_timeout(CLIENT_TIMEOUT);
            let connection = server.serve_connection(stream, service);
            serve_until_expired(connection, http1::Connection::graceful_shutdown).await
        }
        Protocol::Http2 => {
            let mut server = http2::Builder::new(TokioExecutor::new());
            server.timer(TokioTimer::new()).keep_alive_interval(CLIENT_TIMEOUT);
            let connection = server.serve_connection(stream, service);
            serve_until_expired(connection, http2::Connection::graceful_shutdown).await
        }
    }
}

async fn serve_until_expired<C: Future<Output = hyper::Result<()>>>(
    connection: C,
    close: fn(std::pin::Pin<&mut C>),
) -> io::Result<()> {
    let mut connection = std::pin::pin!(connection);
    if let Ok(ended) = timeout(MAX_CONNECTION_AGE, &mut connection).await {
        return ended.map_err(io::Error::other);
    }
    close(connection.as_mut());
    timeout(3 * CLIENT_TIMEOUT, connection).await?.map_err(io::Error::other)
}
