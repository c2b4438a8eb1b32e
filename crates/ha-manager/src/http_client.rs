//! HTTP/1.1 to others: etcd, and the manager that leads.

use std::io;
use std::sync::Arc;

use axum::body::Body;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::names;

/// A connection, which ends with this.
pub(crate) type Sender = SendRequest<Body>;

/// Connects, without a time limit.
pub(crate) async fn connect(host: &str, port: u16, tls: Option<ClientConfig>) -> io::Result<Sender> {
    let stream = TcpStream::connect(&*names::addresses(host, port).await?).await?;
    stream.set_nodelay(true)?;
    let Some(tls) = tls else { return begin(stream).await };
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    begin(TlsConnector::from(Arc::new(tls)).connect(name, stream).await?).await
}

pub(crate) async fn begin(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> io::Result<Sender> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(with_cause)?;
    tokio::spawn(connection);
    Ok(sender)
}

/// hyper's own words are "connection error", also for a certificate that is refused.
pub(crate) fn with_cause(error: hyper::Error) -> io::Error {
    io::Error::other(std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string))
}
