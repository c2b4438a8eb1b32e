//! Rejects a daemon that has been replaced by a daemon with a higher epoch.

use crate::failover::{Epoch, Leadership};

/// A daemon's epoch is lower than one that this mover has seen.
#[derive(Debug, thiserror::Error)]
#[error("the coordinator has epoch {offered}, but a coordinator with epoch {highest} has replaced it")]
pub(super) struct StaleEpoch {
    offered: Epoch,
    highest: Epoch,
}

/// The highest epoch of the daemons that have accepted this mover.
#[derive(Debug, Default)]
pub(super) struct Epochs {
    highest: Option<Epoch>,
}

impl Epochs {
    pub(super) fn highest(&self) -> Option<Epoch> {
        self.highest
    }

    /// Checks the epoch of a daemon that has answered the handshake. A daemon without failover has no epoch
    /// and is always accepted. Such a daemon has a claim file in Lustre, which already prevents a second
    /// daemon from serving.
    pub(super) fn accept(&mut self, leadership: Option<Leadership>) -> Result<(), StaleEpoch> {
        let Some(Leadership { epoch: offered, .. }) = leadership else { return Ok(()) };
        if let Some(highest) = self.highest.filter(|highest| offered < *highest) {
            return Err(StaleEpoch { offered, highest });
        }
        self.highest = Some(offered);
        Ok(())
    }
}
