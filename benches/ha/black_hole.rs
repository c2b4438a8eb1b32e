//! Simulates the address of a powered-off host, where connection attempts time out instead of being refused.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

/// Occupies the port of a dead agent and silently drops connection attempts.
#[derive(Debug)]
pub struct BlackHole {
    _listener: TcpListener,
    _filling: TcpStream,
}

impl BlackHole {
    /// Binds a listener that never accepts. Once its queue is full, Linux drops new connection attempts
    /// (`tcp_abort_on_overflow` 0).
    ///
    /// # Errors
    /// Fails if the agent is still listening on the address.
    pub fn at(address: SocketAddr) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        socket.listen(0)?;
        // A queue of length 0 holds one connection.
        let filling = TcpStream::connect_timeout(&address, Duration::from_secs(1))?;
        Ok(Self { _listener: socket.into(), _filling: filling })
    }
}
