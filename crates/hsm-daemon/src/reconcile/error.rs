//! The reasons why a reconciliation from the configured source fails.

use std::time::Duration;

use super::NoSource;
use super::command::CommandError;
use super::observers::{Address, ObserverError};

/// Maximum number of observers whose errors one message quotes.
const MAX_QUOTED_ERRORS: usize = 3;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ListingError {
    #[error(transparent)]
    NoSource(#[from] NoSource),
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error("observer {address}: {source}")]
    Observer { address: Address, source: ObserverError },
    /// The observer has served `hsm.active_requests`, and then waited in vain for `hsm.actions`.
    #[error("observer {address}: {source}")]
    LogStalled { address: Address, source: ObserverError },
    #[error("no observer serves an MDT of {fsname}{}", quote_observer_errors(.observer_errors))]
    NoMdt { fsname: String, observer_errors: Vec<String> },
    /// The observers have failed, and so has `reconcile_command`, which is the fallback.
    #[error("{observers}; reconcile_command: {command}")]
    BothSources { observers: Box<ListingError>, command: Box<ListingError> },
    #[error("MDT {0} was unmounted before its lists could be read")]
    MdtUnmounted(u32),
    /// The listing is invalid, or the core has rejected it, for this reason.
    #[error("{0}")]
    Rejected(String),
    #[error("an MDT did not answer the queries about its request listing within {} s", .0.as_secs())]
    NotConfirmed(Duration),
    #[error("the daemon is stopping")]
    Stopping,
}

impl ListingError {
    /// Returns the observer at which `hsm.actions` has stalled, if that is the cause.
    pub(super) fn stalled_observer(&self) -> Option<&Address> {
        match self {
            Self::LogStalled { address, .. } => Some(address),
            Self::BothSources { observers, .. } => observers.stalled_observer(),
            _ => None,
        }
    }
}

/// Formats the first few errors as the end of a message.
pub(crate) fn quote_observer_errors(errors: &[String]) -> String {
    errors.iter().take(MAX_QUOTED_ERRORS).map(|error| format!("; {error}")).collect()
}
