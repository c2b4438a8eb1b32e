//! One HTTP/1.1 connection over TCP, TLS or a Unix socket.

use std::error::Error as _;
use std::io;
use std::sync::Arc;

use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::{Body, Bytes, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A transport for HTTP.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for S {}

/// The reason why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection failed before the response headers arrived.
    #[error(transparent)]
    Request(#[from] hyper::Error),
    /// The connection failed during the response body.
    #[error(transparent)]
    Body(BoxError),
    /// The response body is longer than the caller's limit.
    #[error("the response body exceeds the size limit")]
    TooLong,
}

impl Error {
    /// Returns the transport's error, if there is one. With TLS 1.3, the rejection of a client certificate
    /// arrives this way.
    pub fn io_cause(&self) -> Option<&io::Error> {
        self.source()?.downcast_ref()
    }
}

/// The kind is always [`io::ErrorKind::Other`], so that callers can tell these errors from a failure to
/// connect.
impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match (&error, error.source()) {
            // hyper's own message is only "connection error", even for a rejected certificate.
            (Error::Request(_), Some(cause)) => Self::other(cause.to_string()),
            _ => Self::other(error),
        }
    }
}

/// Opens a TCP connection with `TCP_NODELAY`.
pub async fn connect_tcp(address: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Performs the TLS handshake. `config` decides which certificates are valid for `name`.
pub async fn connect_tls(
    stream: TcpStream,
    name: ServerName<'static>,
    config: ClientConfig,
) -> io::Result<TlsStream<TcpStream>> {
    TlsConnector::from(Arc::new(config)).connect(name, stream).await
}

/// An open connection. It closes when this value and the last response body are dropped.
#[derive(Debug)]
pub struct Connection {
    // The body and the stream are boxed, so that a program contains hyper's client only once.
    sender: SendRequest<UnsyncBoxBody<Bytes, io::Error>>,
    is_used: bool,
}

impl Connection {
    /// Starts HTTP on a connected stream, and spawns the task that drives it.
    pub async fn start(stream: impl Stream) -> Result<Self, Error> {
        let stream: Box<dyn Stream> = Box::new(stream);
        let (sender, driver) = http1::handshake(TokioIo::new(stream)).await?;
        // The task's result can be ignored, because an error also reaches the request or its response body.
        tokio::spawn(driver);
        Ok(Self { sender, is_used: false })
    }

    /// Returns whether the connection is open, and its last response has arrived completely.
    pub fn is_idle(&self) -> bool {
        self.sender.is_ready()
    }

    /// Sends the only request of a new connection. Both bodies are streamed.
    pub async fn send<B>(mut self, request: Request<B>) -> Result<Response<Incoming>, Error>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        self.stream(request).await
    }

    /// Sends a request. Both bodies are streamed. The connection can be used again once the response body has
    /// been read to its end.
    pub async fn stream<B>(&mut self, request: Request<B>) -> Result<Response<Incoming>, Error>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        // hyper queues the first request at once. Only a queued request learns why the connection has failed,
        // for example because of a rejected certificate.
        if std::mem::replace(&mut self.is_used, true) {
            self.sender.ready().await?;
        }
        Ok(self.sender.send_request(request.map(boxed)).await?)
    }

    /// Sends a request and reads the whole response. After a success, the connection can be used again.
    pub async fn fetch(
        &mut self,
        request: Request<Bytes>,
        max_bytes: usize,
    ) -> Result<(StatusCode, Bytes), Error> {
        let response = self.stream(request.map(Full::new)).await?;
        Ok((response.status(), read_body(response.into_body(), max_bytes).await?))
    }
}

fn boxed<B>(body: B) -> UnsyncBoxBody<Bytes, io::Error>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    body.map_err(io::Error::other).boxed_unsync()
}

/// Reads a whole response body of at most `max_bytes`.
pub async fn read_body(body: Incoming, max_bytes: usize) -> Result<Bytes, Error> {
    match Limited::new(body, max_bytes).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(Error::TooLong),
        Err(error) => Err(Error::Body(error)),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\npong";

    /// Connects to a mock server that answers each request with the next of `responses`, and then closes the
    /// connection.
    async fn connect(responses: &'static [&'static str]) -> Connection {
        let (client, mut server) = tokio::io::duplex(4096);
        tokio::spawn(async move {
            for response in responses {
                let mut request = Vec::new();
                while !request.ends_with(b"content-length: 4\r\n\r\nping") {
                    request.push(server.read_u8().await.unwrap());
                }
                server.write_all(response.as_bytes()).await.unwrap();
            }
        });
        Connection::start(client).await.unwrap()
    }

    fn ping() -> Request<Bytes> {
        Request::post("/").body(Bytes::from_static(b"ping")).unwrap()
    }

    #[tokio::test]
    async fn a_connection_is_reused_until_the_server_closes_it() {
        let mut connection = connect(&[OK, "HTTP/1.1 409 Conflict\r\nContent-Length: 2\r\n\r\nno"]).await;
        assert_eq!(connection.fetch(ping(), 4).await.unwrap(), (StatusCode::OK, "pong".into()));
        assert_eq!(connection.fetch(ping(), 4).await.unwrap(), (StatusCode::CONFLICT, "no".into()));
        let error = connection.fetch(ping(), 4).await.unwrap_err();
        assert!(matches!(error, Error::Request(_)), "{error:?}");
        assert_eq!(io::Error::from(error).kind(), io::ErrorKind::Other);
    }

    #[tokio::test]
    async fn a_response_body_outlives_its_connection_value() {
        let response = connect(&[OK]).await.send(ping().map(Full::new)).await.unwrap();
        assert_eq!(read_body(response.into_body(), 4).await.unwrap(), "pong");
    }

    #[tokio::test]
    async fn long_and_truncated_bodies_are_errors() {
        let long = connect(&[OK]).await.fetch(ping(), 3).await;
        assert!(matches!(long, Err(Error::TooLong)), "{long:?}");
        let mut connection = connect(&["HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\npong"]).await;
        let truncated = connection.fetch(ping(), 100).await;
        assert!(matches!(truncated, Err(Error::Body(_))), "{truncated:?}");
    }
}
