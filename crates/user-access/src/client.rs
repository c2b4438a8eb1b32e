//! Sends a user's command to a service.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_tls::pki::{self, anonymous_client_config};
use rustls::pki_types::ServerName;
use serde::Serialize;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::munge;
use crate::protocol::{self, FrameType, Refusal, RefusalKind, Request, Service, VERSION};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for reading a reply. It is longer than the time limit of a command, during which the service
/// may send nothing.
const READ_TIMEOUT: Duration = Duration::from_secs(660);

pub type Host = (ServerName<'static>, u16);

/// Where a service can be reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    pub service: Service,
    /// The active host and its standbys, in any order.
    pub hosts: Vec<Host>,
    /// The file with the certificates of the authorities that may sign the service's certificate.
    pub authority: PathBuf,
    pub fsname: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot load the authority's certificate (`tls_ca`): {0}")]
    Authority(#[from] pki::Error),
    #[error("cannot prove your identity: {0}")]
    Munge(#[from] munge::Error),
    #[error("{host}: cannot connect: {source}")]
    Connect { host: String, source: io::Error },
    #[error("{host}: {refusal}")]
    Refused { host: String, refusal: Refusal },
    #[error("{host}: the command was interrupted: {source}; run it again")]
    Interrupted { host: String, source: io::Error },
    #[error("cannot send the request: {0}")]
    Request(io::Error),
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    NoHostAvailable(Vec<Error>),
}

impl Address {
    /// Runs `command` on the first host that is available, and returns its exit code. `sink` receives the
    /// frames with output and diagnostics. A command that may have started is never sent again.
    pub async fn run(
        &self,
        command: &impl Serialize,
        sink: &mut dyn FnMut(FrameType, &[u8]),
    ) -> Result<u8, Error> {
        let request =
            Request { version: VERSION, service: self.service, fsname: self.fsname.clone(), command };
        let request = serde_json::to_vec(&request).map_err(|error| Error::Request(error.into()))?;

        let mut errors = Vec::new();
        for host in &self.hosts {
            match self.run_on(host, &request, sink).await {
                Err(
                    error @ (Error::Connect { .. }
                    | Error::Refused {
                        refusal: Refusal { kind: RefusalKind::Unavailable, .. }, ..
                    }),
                ) => errors.push(error),
                result => return result,
            }
        }
        Err(Error::NoHostAvailable(errors))
    }

    async fn run_on(
        &self,
        host: &Host,
        request: &[u8],
        sink: &mut dyn FnMut(FrameType, &[u8]),
    ) -> Result<u8, Error> {
        let mut stream = self.connect(host).await?;

        let payload = protocol::credential_payload(stream.get_ref().1, request).map_err(Error::Request)?;
        let credential = munge::encode(&payload).await?;
        for (frame_type, content) in [(FrameType::Request, request), (FrameType::Credential, &credential)] {
            protocol::write_frame(&mut stream, frame_type, content).await.map_err(Error::Request)?;
        }

        match receive(&mut stream, sink).await {
            Ok(result) => result.map_err(|refusal| Error::Refused { host: name_of(host), refusal }),
            Err(source) => Err(Error::Interrupted { host: name_of(host), source }),
        }
    }

    /// Opens a connection on which the service has proven its identity.
    pub async fn connect(&self, host: &Host) -> Result<TlsStream<TcpStream>, Error> {
        let (name, port) = host;
        let config = anonymous_client_config(&self.authority, &name.to_str())?;
        let connect = async {
            let stream = TcpStream::connect((&*name.to_str(), *port)).await?;
            stream.set_nodelay(true)?;
            TlsConnector::from(Arc::new(config)).connect(name.clone(), stream).await
        };
        within(CONNECT_TIMEOUT, connect)
            .await
            .map_err(|source| Error::Connect { host: name_of(host), source })
    }
}

/// Reads the answer up to its last frame.
pub async fn receive(
    stream: &mut TlsStream<TcpStream>,
    sink: &mut dyn FnMut(FrameType, &[u8]),
) -> io::Result<Result<u8, Refusal>> {
    loop {
        let frame = within(READ_TIMEOUT, protocol::read_frame(stream)).await;
        let (frame_type, content) = frame.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => io::Error::other("the service has closed the connection"),
            _ => error,
        })?;
        match (frame_type, content.as_slice()) {
            (FrameType::Output | FrameType::Diagnostics, bytes) => sink(frame_type, bytes),
            (FrameType::ExitCode, [code]) => return Ok(Ok(*code)),
            (FrameType::Refusal, json) => return Ok(Err(serde_json::from_slice(json)?)),
            _ => return Err(protocol::unexpected_frame()),
        }
    }
}

async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(limit, work).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

fn name_of((name, port): &Host) -> String {
    format!("{} port {port}", name.to_str())
}
