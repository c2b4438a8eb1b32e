//! Recovers the stored requests on the store thread and feeds them to the core in parts.

use std::io;
use std::rc::Rc;

use coordinatool_hsm_core::Event;
use coordinatool_hsm_store::{Store, StoreError};
use tokio::sync::mpsc::{Receiver, UnboundedSender, channel};

use super::DaemonError;
use super::inputs::Input;
use super::signals::Signals;
use crate::committer::Committer;
use crate::shell::Shell;
use crate::stores;
use crate::stores::{OpenError, Opened};

/// Maximum number of recovered parts that may be queued for the core.
const MAX_QUEUED_PARTS: usize = 16;

/// Delivers the stored requests from the store thread, up to [`Event::RecoveryEnded`].
pub(super) type RecoveredParts = Receiver<Result<Event, StoreError>>;

/// Starts the store thread, which first recovers the store. Returns the committer and a channel that delivers
/// the recovered parts.
pub(super) fn read_store(
    opened: Opened,
    inputs: UnboundedSender<Input>,
) -> io::Result<(Committer, RecoveredParts)> {
    let (parts, recovered_parts) = channel(MAX_QUEUED_PARTS);
    let Opened { store, embedded } = opened;
    let read = move |store: &mut dyn Store| {
        let read =
            stores::read(store, embedded.as_deref(), &mut |part| parts.blocking_send(Ok(part)).is_ok());
        match read {
            Ok(()) => true,
            Err(error) => {
                // The send only fails while the process is exiting.
                let _ = parts.blocking_send(Err(error));
                false
            }
        }
    };
    let committer = Committer::start_reading(store, read, move |report| {
        let _ = inputs.send(Input::Store(report));
    })?;
    Ok((committer, recovered_parts))
}

/// Feeds the recovered requests to the core. Returns whether the store may have lost assignments, so that a
/// mover may be running a request that is stored without one. Recovery runs to the end even if a stop signal
/// arrives in the meantime.
///
/// Only a second stop signal aborts it. The first one is consumed here, so the caller must check
/// `signals.stop.was_received()`.
pub(super) async fn recover(
    shell: &Rc<Shell>,
    mut recovered_parts: RecoveredParts,
    signals: &mut Signals,
) -> Result<bool, DaemonError> {
    let mut is_stopping = false;
    let mut may_have_lost_assignments = false;

    loop {
        let part = tokio::select! {
            part = recovered_parts.recv() => part,
            name = signals.stop.next() => {
                if is_stopping {
                    tracing::warn!("Got signal {name} again");
                    return Err(DaemonError::KilledTwice);
                }
                tracing::info!(
                    event = "stop_deferred",
                    "Got signal {name}, exiting after the store has been recovered"
                );
                is_stopping = true;
                continue;
            }
        };

        match part {
            Some(Ok(Event::RecoveryEnded)) => {
                shell.recovered();
                return Ok(may_have_lost_assignments);
            }
            Some(Ok(part)) => {
                may_have_lost_assignments |= matches!(part, Event::Recovered { suspect: true, .. });
                shell.handle(part);
            }
            Some(Err(error)) => return Err(OpenError::Store(error).into()),
            None => return Err(io::Error::other("the store thread exited during recovery").into()),
        }

        // Let connection tasks run between parts.
        tokio::task::yield_now().await;
    }
}
