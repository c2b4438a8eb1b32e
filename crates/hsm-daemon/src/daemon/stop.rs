//! Clean shutdown.

use std::rc::Rc;
use std::time::Duration;

use coordinatool_lustre::kuc::Copytool;
use tokio::time::Instant;

use super::DaemonError;
use super::inputs::Closed;
use crate::handover;
use crate::shell::Shell;

/// How long the shutdown waits for the kernel pipe to be drained.
const LUSTRE_STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the shutdown waits for the store.
const STORE_STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the shutdown waits for peers to read their replies, and for each writer of reporting files and
/// the request record.
const OUTPUT_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Shuts down without losing requests: movers keep their running requests, and every acknowledged request is
/// stored.
pub(super) async fn stop(
    shell: &Rc<Shell>,
    copytool: Option<&mut Copytool>,
    closed: tokio::task::JoinHandle<Closed>,
) -> Result<(), DaemonError> {
    shell.stop();
    if let Some(copytool) = copytool {
        if handover::possible() {
            copytool.hand_over();
        } else {
            copytool.stop();
        }
        if tokio::time::timeout(LUSTRE_STOP_TIMEOUT, shell.lustre_stopped.notified()).await.is_err() {
            tracing::warn!(
                "Lustre is not responding; the copytool registration will end when this process exits"
            );
        }
    }
    wait_for(STORE_STOP_TIMEOUT, || shell.all_stored()).await;
    wait_for(OUTPUT_FLUSH_TIMEOUT, || shell.all_sent()).await;
    let (committer, reporting) = shell.take_outputs();
    let reporting = reporting.and_then(|mut reporting| reporting.finish());
    let record = shell.take_record().and_then(|mut record| record.finish());
    for thread in reporting.into_iter().chain(record) {
        wait_for(OUTPUT_FLUSH_TIMEOUT, || thread.is_finished()).await;
    }
    let Some(mut committer) = committer else { return Ok(()) };
    committer.close();
    match tokio::time::timeout(STORE_STOP_TIMEOUT, closed).await {
        Ok(Ok(Some(Err(error)))) => Err(DaemonError::NotClosed(error)),
        Ok(_) => {
            committer.join();
            Ok(())
        }
        Err(_) => Err(DaemonError::NotClosed("timed out waiting for the store".to_owned())),
    }
}

/// Polls until `done` returns `true` or `limit` has passed.
async fn wait_for(limit: Duration, done: impl Fn() -> bool) {
    let end = Instant::now() + limit;
    while !done() && Instant::now() < end {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
