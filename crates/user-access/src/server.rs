//! Accepts and authenticates the connections of users, on a thread that does nothing else.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use coordinatool_system::accept::Incoming;
use coordinatool_system::logging::NOTICE;
use coordinatool_system::rate_limited_log::RateLimitedLog;
use coordinatool_tls::pki::{Endpoint, Paths, Role, Trust};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, LocalSet, spawn_local};
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;

use crate::munge;
use crate::protocol::{self, FrameType, MAX_FRAME_BYTES, Refusal, RefusalKind, Request, Service, VERSION};
pub use crate::slots::Slot;
use crate::slots::Slots;

/// Limits the rate of TLS handshakes and of calls to munged. Slurm also depends on munged.
const ACCEPT_DELAY: Duration = Duration::from_millis(5);
const MAX_UNAUTHENTICATED: usize = 256;
/// The time limit for authentication. It includes a call to munged on each side.
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(15);
/// The time limit of a command. Time spent waiting for the client to read the output counts too.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(600);
const LAST_FRAME_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_ANSWER_BYTES: usize = 1 << 30;
const ROOT_UID: u32 = 0;

/// Runs the commands of authenticated users.
pub trait Handler: Send + 'static {
    const SERVICE: Service;
    type Command: DeserializeOwned;

    /// Returns the exit code. The future is dropped at the time limit.
    fn run(
        &self,
        command: Self::Command,
        slot: Slot,
        client: &mut Client,
    ) -> impl Future<Output = Result<u8, Refusal>>;
}

/// The connection of a command that is running.
#[derive(Debug)]
pub struct Client {
    stream: TlsStream<TcpStream>,
    sent_bytes: usize,
    /// A write was abandoned in the middle of a frame, so no other frame can follow.
    has_partial_frame: bool,
}

impl Client {
    /// Waits while the client does not read.
    pub async fn send(&mut self, frame_type: FrameType, bytes: &[u8]) -> Result<(), Refusal> {
        self.sent_bytes += bytes.len();
        if self.sent_bytes > MAX_ANSWER_BYTES {
            return Err(RefusalKind::LimitReached.because("the output exceeds 1 GiB; select fewer files"));
        }
        for part in bytes.chunks(MAX_FRAME_BYTES) {
            self.write(frame_type, part).await.map_err(|error| RefusalKind::Failed.because(error))?;
        }
        Ok(())
    }

    /// Waits until the client closes the connection. Also returns if the client sends more data, which
    /// violates the protocol.
    pub async fn disconnected(&mut self) {
        let _ = self.stream.read(&mut [0]).await;
    }

    async fn write(&mut self, frame_type: FrameType, content: &[u8]) -> io::Result<()> {
        if self.has_partial_frame {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        self.has_partial_frame = true;
        protocol::write_frame(&mut self.stream, frame_type, content).await?;
        self.has_partial_frame = false;
        Ok(())
    }

    async fn finish(mut self, result: Result<u8, Refusal>) {
        let send = async {
            match result {
                Ok(exit_code) => self.write(FrameType::ExitCode, &[exit_code]).await?,
                Err(refusal) => self.write(FrameType::Refusal, &serde_json::to_vec(&refusal)?).await?,
            }
            self.stream.shutdown().await
        };
        // A client that misses the last frame reports an incomplete answer.
        let _ = timeout(LAST_FRAME_TIMEOUT, send).await;
    }
}

/// A TCP port, and the server certificate that is presented on it.
#[derive(Debug)]
pub struct Listener {
    socket: std::net::TcpListener,
    endpoint: Endpoint,
}

impl Listener {
    pub fn bind(address: &str, certificate: Paths) -> io::Result<Self> {
        let endpoint =
            Endpoint::open(Role::Server, certificate, Trust::default()).map_err(io::Error::other)?;
        endpoint.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        let socket = std::net::TcpListener::bind(address)?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket, endpoint })
    }

    /// Starts the thread that serves the users of the file system `fsname` for as long as the process runs.
    pub fn start(self, fsname: &str, handler: impl Handler) -> io::Result<()> {
        let address = self.socket.local_addr()?;
        tracing::info!(target: NOTICE, event = "user_listen", "serving ordinary users on {address}");

        let runtime = coordinatool_system::runtime()?;
        let socket = {
            let _context = runtime.enter();
            TcpListener::from_std(self.socket)?
        };

        let server = Server {
            endpoint: self.endpoint,
            fsname: fsname.to_owned(),
            handler,
            slots: RefCell::default(),
            warnings: RateLimitedLog::default(),
        };
        let serve = move || LocalSet::new().block_on(&runtime, Rc::new(server).accept_all(socket));
        coordinatool_system::threads::spawn("users", serve).map(drop)
    }
}

struct Server<H> {
    endpoint: Endpoint,
    fsname: String,
    handler: H,
    slots: RefCell<Slots>,
    warnings: RateLimitedLog,
}

/// What a client has sent, before any of it is verified.
struct Received {
    client: Client,
    request: Vec<u8>,
    credential: Vec<u8>,
}

impl<H: Handler> Server<H> {
    async fn accept_all(self: Rc<Self>, socket: TcpListener) {
        // munged may still start later, so this is no reason to stop.
        if let Err(error) = munge::encode(&[]).await {
            tracing::warn!(event = "munge_unavailable", "cannot authenticate users yet: {error}");
        }

        let mut incoming = Incoming::new(socket, "cannot accept the connection of a user");
        let mut unauthenticated: VecDeque<JoinHandle<()>> = VecDeque::new();
        loop {
            let (stream, from, _) = incoming.accept().await;

            // All users of a login node share its address, so a limit per address would let one of them lock
            // out the others. The oldest unauthenticated connection is closed instead, because a real client
            // needs only milliseconds.
            unauthenticated.retain(|task| !task.is_finished());
            if unauthenticated.len() >= MAX_UNAUTHENTICATED
                && let Some(oldest) = unauthenticated.pop_front()
            {
                oldest.abort();
            }
            unauthenticated.push_back(spawn_local(Rc::clone(&self).admit(stream, from)));
            tokio::time::sleep(ACCEPT_DELAY).await;
        }
    }

    /// Authenticates a client, and starts its command in a new task.
    async fn admit(self: Rc<Self>, stream: TcpStream, from: SocketAddr) {
        let received = timeout(AUTHENTICATION_TIMEOUT, self.receive(stream)).await;
        let received = match received.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(received) => received,
            Err(error) => return self.log_refusal(from, &error),
        };

        let admitted = authenticate(&received).await.and_then(|uid| {
            let command = self.parse(&received.request)?;
            Ok((command, self.slots.borrow_mut().take(uid)?))
        });
        match admitted {
            Ok((command, slot)) => drop(spawn_local(self.run(command, slot, received.client))),
            Err(refusal) => {
                self.log_refusal(from, &refusal);
                received.client.finish(Err(refusal)).await;
            }
        }
    }

    async fn receive(&self, stream: TcpStream) -> io::Result<Received> {
        stream.set_nodelay(true)?;
        let mut stream = self.endpoint.accept_anonymous(stream).await?;
        let (FrameType::Request, request) = protocol::read_frame(&mut stream).await? else {
            return Err(protocol::unexpected_frame());
        };
        let (FrameType::Credential, credential) = protocol::read_frame(&mut stream).await? else {
            return Err(protocol::unexpected_frame());
        };
        Ok(Received {
            client: Client { stream, sent_bytes: 0, has_partial_frame: false },
            request,
            credential,
        })
    }

    fn parse(&self, request: &[u8]) -> Result<H::Command, Refusal> {
        let invalid = |message: String| RefusalKind::InvalidRequest.because(message);
        let unsupported = |error| {
            invalid(format!("the server cannot parse the request, and may be older than ctool: {error}"))
        };
        let request: Request<Value> = serde_json::from_slice(request).map_err(unsupported)?;
        if request.version != VERSION {
            return Err(invalid(format!("the server supports only version {VERSION} of the protocol")));
        }

        if request.service != H::SERVICE || request.fsname.is_some_and(|fsname| fsname != self.fsname) {
            return Err(invalid(format!(
                "this is the {} of {}; ask an administrator to correct `user_service` in coordinatool.conf",
                H::SERVICE,
                self.fsname
            )));
        }
        serde_json::from_value(request.command).map_err(unsupported)
    }

    async fn run(self: Rc<Self>, command: H::Command, slot: Slot, mut client: Client) {
        let result = timeout(COMMAND_TIMEOUT, self.handler.run(command, slot, &mut client)).await;
        let result = result.unwrap_or_else(|_| {
            let minutes = COMMAND_TIMEOUT.as_secs() / 60;
            let message = format!("the command did not end within {minutes} minutes; select fewer files");
            Err(RefusalKind::LimitReached.because(message))
        });
        client.finish(result).await;
    }

    /// Logs a refused request. Any host can cause these lines and choose a part of `cause`, so the text is
    /// shortened and its control characters are replaced.
    fn log_refusal(&self, from: SocketAddr, cause: &dyn std::error::Error) {
        const MAX_CHARACTERS: usize = 300;
        let cause: String =
            cause.to_string().replace(char::is_control, " ").chars().take(MAX_CHARACTERS).collect();
        self.warnings
            .log_event("user_refused", format_args!("refused a user's request from {from}: {cause}"));
    }
}

/// Returns the user id of the sender. The credential must have been made for this request and this
/// connection.
async fn authenticate(received: &Received) -> Result<u32, Refusal> {
    let decoded = munge::decode(&received.credential).await.map_err(|error| match error {
        munge::Error::Rejected(_) => RefusalKind::Unauthenticated.because(error),
        _ => RefusalKind::Unavailable.because(error),
    })?;

    let expected = protocol::credential_payload(received.client.stream.get_ref().1, &received.request);
    if !expected.is_ok_and(|expected| decoded.payload == expected) {
        return Err(RefusalKind::Unauthenticated
            .because("the MUNGE credential was made for another request or connection"));
    }

    // Reject root. Root on a login node is not always an administrator of the file system, and root squash
    // often applies to it.
    if decoded.uid == ROOT_UID {
        return Err(RefusalKind::Unauthenticated.because("root may not use the port for ordinary users"));
    }
    Ok(decoded.uid)
}
