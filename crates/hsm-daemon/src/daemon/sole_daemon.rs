//! Starts the guard against a second daemon and acts on its outcomes.

use std::path::Path;
use std::time::Duration;

use coordinatool_lustre::GUARD_DIRECTORY;
use coordinatool_lustre::guard::{Claim, ClaimOutcome, Guard};
use coordinatool_lustre::kuc::Copytool;
use coordinatool_lustre::link::CurrentMount;
use coordinatool_system::supervisor;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::DaemonError;
use super::signals::Signals;

/// If the check for a second daemon has no result after this time, a log message explains the delay.
const SLOW_OUTCOME_DELAY: Duration = Duration::from_secs(10);

/// The exclusive right to serve a file system.
pub(super) struct SoleDaemon {
    guard: Guard,
    outcomes: UnboundedReceiver<ClaimOutcome>,
}

impl SoleDaemon {
    /// Waits until this daemon may serve. Returns `None` if a stop signal arrives first.
    ///
    /// Daemons of the same failover `group` do not exclude each other.
    ///
    /// `adopted_copytool` is the registration inherited from the previous run. If the wait takes long, this
    /// function ends that registration, so that the MDTs do not send requests to a daemon that is not
    /// serving.
    ///
    /// Fails with `SecondDaemon` if another daemon is serving. Waits without a time limit while Lustre is
    /// slow, or while another daemon holds the lock but does not respond.
    pub(super) async fn acquire(
        mount: &CurrentMount,
        archive_ids: &[u32],
        group: Option<&str>,
        adopted_copytool: &mut Option<Copytool>,
        signals: &mut Signals,
    ) -> Result<Option<Self>, DaemonError> {
        let (report, mut outcomes) = unbounded_channel();
        let guard = Guard::start_in_group(mount.clone(), archive_ids, group, move |outcome| {
            drop(report.send(outcome))
        })?;
        let fsname = mount.get().fsname().to_owned();
        let directory = mount.get().path().join(GUARD_DIRECTORY);

        let mut logged_delay = None;
        loop {
            let outcome = tokio::select! {
                outcome = outcomes.recv() => outcome,
                () = tokio::time::sleep(SLOW_OUTCOME_DELAY), if logged_delay.is_none() => {
                    log_delay("lustre_slow", slow_lustre_message(&fsname, &directory), &mut logged_delay);
                    continue;
                }
                name = signals.stop.next() => {
                    tracing::info!("Got signal {name}, exiting");
                    return Ok(None);
                }
            };

            match outcome {
                Some(ClaimOutcome::MayServe) => {
                    // The previous run has left its claim file behind. But that run has handed over its
                    // kernel pipe, so no requests were lost.
                    if adopted_copytool.is_some() {
                        forget_previous_run(mount);
                    }
                    return Ok(Some(Self { guard, outcomes }));
                }
                Some(ClaimOutcome::HolderNotResponding(other)) => {
                    // Dropping the `Copytool` ends its registration with the MDTs.
                    *adopted_copytool = None;
                    log_delay(
                        "lock_holder_silent",
                        silent_holder_message(&fsname, &other),
                        &mut logged_delay,
                    );
                }
                Some(ClaimOutcome::OtherIsServing(other) | ClaimOutcome::Replaced(other)) => {
                    return Err(DaemonError::SecondDaemon { fsname, other });
                }
                Some(ClaimOutcome::Failed(source)) => return Err(DaemonError::Claim { directory, source }),
                None => return Err(std::io::Error::other("the second-daemon guard thread exited").into()),
            }
        }
    }

    /// Leaves the claim file behind. The file tells the next daemon that this daemon was still registered as
    /// a copytool when it exited.
    pub(super) fn leave_claim(&self) {
        self.guard.leave_claim();
    }
}

/// Logs why the daemon is not serving yet, unless that is the message that it has logged last.
fn log_delay(event: &str, message: String, logged: &mut Option<String>) {
    if logged.as_ref() != Some(&message) {
        tracing::warn!(event, "{message}");
        supervisor::status(&message);
        *logged = Some(message);
    }
}

fn slow_lustre_message(fsname: &str, directory: &Path) -> String {
    format!(
        "not serving {fsname} yet: Lustre is slow to respond for the directory {}. Either MDT 0 is down, or \
         MDT 0 is about to evict the client of a failed daemon",
        directory.display()
    )
}

fn silent_holder_message(fsname: &str, holder: &Claim) -> String {
    format!(
        "not serving {fsname} yet: {holder} holds the lock but is not responding. That lock lets only one \
         daemon serve the file system. Stop that daemon; if its host is down, the lock is freed when Lustre \
         evicts that host's client"
    )
}

/// Removes the previous run from the predecessors. That run has handed over its kernel pipe, so none of its
/// requests is lost.
fn forget_previous_run(mount: &CurrentMount) {
    let Ok(own_uuid) = mount.get().uuid() else { return };
    mount.health().predecessors.retain(|claim| claim.client() != Some(&own_uuid));
}

/// Completes when another daemon has taken over. Without Lustre there is no guard, so it never completes.
pub(super) async fn replaced(guard: Option<&mut SoleDaemon>) -> Claim {
    if let Some(guard) = guard
        && let Some(ClaimOutcome::Replaced(successor)) = guard.outcomes.recv().await
    {
        return successor;
    }
    std::future::pending().await
}
