//! Simulates the network behavior of a powered-off host. The kernel refuses connections to an unused loopback
//! port, but a host that is off does not respond at all. A listener with a full accept queue on the agent's
//! port has that effect.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, listen, socket_with, sockopt};

/// Blocks a host's port while `DIR/power/HOST` contains `off`. The file `DIR/dark/HOST` exists while the port
/// is blocked.
#[derive(Debug)]
pub(super) struct PortBlocker {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl PortBlocker {
    /// Starts a thread that watches these hosts.
    pub(super) fn start(directory: &Path, hosts: BTreeMap<String, SocketAddr>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let directory = directory.to_owned();
        let thread = std::thread::spawn(move || {
            let mut dark = BTreeMap::new();
            while !stopped.load(Ordering::Relaxed) {
                for (host, address) in &hosts {
                    update_host(&directory, host, *address, &mut dark);
                }
                std::thread::sleep(Duration::from_millis(5));
            }
        });
        Self { stop, thread: Some(thread) }
    }
}

impl Drop for PortBlocker {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Returns the path of the file that marks a host's port as blocked.
pub(super) fn blocked_marker(directory: &Path, host: &str) -> PathBuf {
    directory.join("dark").join(host)
}

fn update_host(
    directory: &Path,
    host: &str,
    address: SocketAddr,
    dark: &mut BTreeMap<String, Option<BlockedPort>>,
) {
    let off = fs::read_to_string(directory.join("power").join(host)).is_ok_and(|text| text.trim() == "off");
    match (off, dark.contains_key(host)) {
        (true, false) => match BlockedPort::build(address) {
            Ok(port) => {
                dark.insert(host.to_owned(), Some(port));
                let _ = fs::write(blocked_marker(directory, host), "");
            }
            // The host has its own network namespace, so there is no loopback port to block.
            Err(ErrorKind::AddrNotAvailable) => {
                dark.insert(host.to_owned(), None);
                let _ = fs::write(blocked_marker(directory, host), "");
            }
            // The agent has not released the port yet. Try again in the next round.
            Err(_) => {}
        },
        (false, true) => {
            dark.remove(host);
            let _ = fs::remove_file(blocked_marker(directory, host));
        }
        _ => {}
    }
}

/// A port that drops connection attempts.
#[derive(Debug)]
struct BlockedPort {
    _listener: OwnedFd,
    _first: TcpStream,
}

impl BlockedPort {
    fn build(address: SocketAddr) -> Result<Self, ErrorKind> {
        let kind = |error: rustix::io::Errno| std::io::Error::from(error).kind();
        let listener =
            socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None).map_err(kind)?;
        sockopt::set_socket_reuseaddr(&listener, true).map_err(kind)?;
        bind(&listener, &address).map_err(kind)?;
        // The first connection fills the accept queue, and the kernel drops further attempts.
        listen(&listener, 0).map_err(kind)?;
        let first =
            TcpStream::connect_timeout(&address, Duration::from_secs(5)).map_err(|error| error.kind())?;
        Ok(Self { _listener: listener, _first: first })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocked_port_does_not_respond() {
        // No other test uses this address.
        let free = std::net::TcpListener::bind("127.91.82.73:0").unwrap().local_addr().unwrap();
        let port = BlockedPort::build(free).unwrap();
        let called = TcpStream::connect_timeout(&free, Duration::from_millis(100));
        assert_eq!(called.unwrap_err().kind(), ErrorKind::TimedOut);
        drop(port);
        assert_eq!(TcpStream::connect(free).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    }
}
