//! The HSM daemons of a file system, and the manager's requests to them.

use std::fmt;
use std::time::Duration;

/// How the manager reaches the HSM daemons of a file system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hsm {
    /// The active daemon and its standbys. Never empty.
    pub daemons: Vec<HsmAddress>,
    /// The longest time for which a planned stop of an MDT waits for running HSM requests.
    pub wait: Duration,
}

/// The address of an HSM daemon's API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HsmAddress {
    /// The path of a Unix socket on the manager's host.
    Socket(String),
    /// A host and a TLS port.
    Host(String, u16),
}

impl fmt::Display for HsmAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(path) => f.write_str(path),
            Self::Host(host, port) => write!(f, "{host} port {port}"),
        }
    }
}

/// How long the manager's hold lasts without a renewal. This is long enough for a standby manager to take
/// over and renew the hold.
pub const HOLD_TIME: Duration = Duration::from_secs(30);

/// A request to the active HSM daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HsmRequest {
    /// Set or renew the manager's hold for [`HOLD_TIME`].
    Drain,
    /// End the manager's hold.
    Undrain,
    /// Start a reconciliation with the MDTs.
    Reconcile,
}

/// The daemon's response. The fields have their default values unless the request was [`HsmRequest::Drain`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HsmAnswer {
    /// The number of running HSM requests.
    pub running: u64,
    /// `ctool` or the web UI is stopping the file system, and has told the daemon not to dispatch requests.
    pub is_held_for_stop: bool,
}

/// The reason why no daemon accepted a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HsmError {
    pub kind: HsmErrorKind,
    /// The explanation for the operator.
    pub message: String,
}

/// The kind of an [`HsmError`]. If several daemons fail with different kinds, the later variant is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HsmErrorKind {
    /// The daemon is unreachable or is a standby. A takeover can fix this within seconds.
    Unavailable,
    /// The daemon rejected the request or the certificate.
    Rejected,
    /// The daemon is too old for the request, or is not configured for it.
    Unsupported,
}
