//! Starts the guard against a second daemon and acts on its verdicts.

use std::time::Duration;

use coordinatool_lustre::GUARD_DIRECTORY;
use coordinatool_lustre::guard::{Claim, Guard, Verdict};
use coordinatool_lustre::kuc::Copytool;
use coordinatool_lustre::link::CurrentMount;
use coordinatool_system::supervisor;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::DaemonError;
use super::signals::Signals;

/// If there is no verdict after this time, a log message explains the delay.
const SLOW_VERDICT: Duration = Duration::from_secs(10);

/// The exclusive right to serve a file system.
pub(super) struct SoleDaemon {
    guard: Guard,
    verdicts: UnboundedReceiver<Verdict>,
}

impl SoleDaemon {
    /// Waits until this daemon may serve. Returns `None` if a signal stops it first.
    ///
    /// Daemons of the same failover `group` do not exclude each other.
    ///
    /// `adopted` is the registration inherited from the previous run. It is ended when the wait gets long, so that the MDTs
    /// do not send requests to a daemon that is not serving.
    pub(super) async fn acquire(
        mount: &CurrentMount,
        archive_ids: &[u32],
        group: Option<&str>,
        adopted: &mut Option<Copytool>,
        signals: &mut Signals,
    ) -> Result<Option<Self>, DaemonError> {
        let (report, mut verdicts) = unbounded_channel();
        let guard = Guard::start_in_group(mount.clone(), archive_ids, group, move |verdict| {
            drop(report.send(verdict))
        })?;
        let fsname = mount.get().fsname().to_owned();
        let directory = mount.get().path().join(GUARD_DIRECTORY);
        let mut explained = String::new();
        loop {
            let reason = tokio::select! {
                verdict = verdicts.recv() => match verdict {
                    Some(Verdict::Granted) => {
                        if adopted.is_some() {
                            forget_previous_run(mount);
                        }
                        return Ok(Some(Self { guard, verdicts }));
                    }
                    Some(Verdict::Refused(other) | Verdict::Replaced(other)) => {
                        return Err(DaemonError::SecondDaemon { fsname, other });
                    }
                    Some(Verdict::Failed(source)) => return Err(DaemonError::Claim { directory, source }),
                    None => return Err(std::io::Error::other("the second-daemon guard thread exited").into()),
                    Some(Verdict::Waiting(other)) => {
                        *adopted = None;
                        format!(
                            "not serving {fsname} yet: {other} holds the lock but is not \
                                 responding. Stop that daemon; if its host is down, the lock is freed \
                                 when Lustre evicts the client"
                        )
                    }
                },
                () = tokio::time::sleep(SLOW_VERDICT), if explained.is_empty() => format!(
                    "not serving {fsname} yet: Lustre is slow to respond for {}. Either MDT 0 is \
                         down, or it is about to evict the client of a failed daemon",
                    directory.display()
                ),
                name = signals.stop.next() => {
                    tracing::info!("Got signal {name}, exiting");
                    return Ok(None);
                }
            };
            if reason != explained {
                tracing::warn!("{reason}");
                supervisor::status(&reason);
                explained = reason;
            }
        }
    }

    /// Tells the next daemon that this one exits while it is still registered.
    pub(super) fn leave_claim(&self) {
        self.guard.leave_claim();
    }
}

/// Removes the previous run from the predecessors. It has handed over its pipe, so none of its requests is lost.
fn forget_previous_run(mount: &CurrentMount) {
    let Ok(own_uuid) = mount.get().uuid() else { return };
    mount.health().predecessors.retain(|claim| claim.client() != Some(&own_uuid));
}

/// Completes when another daemon has taken over. Without Lustre there is no guard, so it never completes.
pub(super) async fn replaced(sole: Option<&mut SoleDaemon>) -> Claim {
    if let Some(sole) = sole
        && let Some(Verdict::Replaced(successor)) = sole.verdicts.recv().await
    {
        return successor;
    }
    std::future::pending().await
}
