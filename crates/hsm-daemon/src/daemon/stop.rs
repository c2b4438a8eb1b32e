//! Stops a term without losing requests.

use std::time::Duration;

use tokio::time::Instant;

use super::DaemonError;
use super::signals::Signals;
use super::term::Term;
use crate::committer::Committer;

/// How long the shutdown waits for the kernel pipe to be drained.
const LUSTRE_STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the shutdown waits for the store.
const STORE_STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the shutdown waits for peers to read their replies. The same timeout applies to the writer of the
/// reporting files, and to the writer of the request record.
const OUTPUT_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// What a stop does with the copytool registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AtStop {
    Unregister,
    /// The registration stays in place for the next run.
    KeepRegistration,
}

impl Term {
    /// Stops serving. Movers keep their running requests, and every acknowledged request is stored.
    ///
    /// If the tenure of a failover term has ended, the requests are saved on the local disk instead of in
    /// redis.
    pub(super) async fn stop(&mut self, at_stop: AtStop, signals: &mut Signals) -> Result<(), DaemonError> {
        self.listeners = None;
        self.shell.stop();

        // Read the kernel pipe to its end first, so that the last requests from Lustre still reach the store.
        let mut stop = std::pin::pin!(async {
            self.stop_reading_lustre(at_stop).await;
            self.close_outputs().await
        });

        loop {
            let was_stopping = signals.stop.was_received();
            tokio::select! {
                result = &mut stop => return result,
                name = signals.stop.next() => {
                    if was_stopping {
                        tracing::warn!("Got signal {name} again");
                        return Err(DaemonError::KilledTwice);
                    }
                    tracing::info!("Got signal {name}, exiting");
                }
            }
        }
    }

    async fn stop_reading_lustre(&mut self, at_stop: AtStop) {
        let Some(copytool) = &mut self.copytool else { return };
        match at_stop {
            AtStop::KeepRegistration => copytool.hand_over(),
            AtStop::Unregister => copytool.stop(),
        }

        match tokio::time::timeout(LUSTRE_STOP_TIMEOUT, self.shell.lustre_stopped.notified()).await {
            Ok(()) => self.has_unregistered = at_stop == AtStop::Unregister,
            Err(_) => tracing::warn!(
                "Lustre is not responding, so an MDT may keep the copytool registration and send requests \
                 that no daemon reads; reconcile after the next start"
            ),
        }
    }

    /// Waits for the store and for the replies to peers, and then closes the reporting files, the request
    /// record and the store. The shell ignores events from then on. Each wait has a time limit. Only a store
    /// that fails to close, or does not close in time, is an error.
    async fn close_outputs(&mut self) -> Result<(), DaemonError> {
        let shell = &self.shell;

        // A failover term that has lost its lease may not act any more. It sends nothing to its peers, and
        // saves its requests in a snapshot on the local disk instead of in redis.
        wait_for(STORE_STOP_TIMEOUT, || {
            shell.all_stored() && (shell.may_act() || shell.snapshot_is_complete())
        })
        .await;
        wait_for(OUTPUT_FLUSH_TIMEOUT, || shell.all_sent() || !shell.may_act()).await;

        let (committer, reporting) = shell.take_outputs();
        let reporting = reporting.and_then(|mut reporting| reporting.finish());
        let record = shell.take_record().and_then(|mut record| record.finish());
        for thread in reporting.into_iter().chain(record) {
            wait_for(OUTPUT_FLUSH_TIMEOUT, || thread.is_finished()).await;
        }

        match committer {
            Some(committer) => self.close_store(committer).await,
            None => Ok(()),
        }
    }

    async fn close_store(&mut self, mut committer: Committer) -> Result<(), DaemonError> {
        committer.close();
        match tokio::time::timeout(STORE_STOP_TIMEOUT, &mut self.input_task).await {
            Ok(Ok(Some(Err(error)))) => Err(DaemonError::NotClosed(error)),
            Ok(_) => {
                committer.join();
                Ok(())
            }
            Err(_) => Err(DaemonError::NotClosed("timed out waiting for the store".to_owned())),
        }
    }
}

/// Polls until `done` returns `true` or `limit` has passed.
async fn wait_for(limit: Duration, done: impl Fn() -> bool) {
    let end = Instant::now() + limit;
    while !done() && Instant::now() < end {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
