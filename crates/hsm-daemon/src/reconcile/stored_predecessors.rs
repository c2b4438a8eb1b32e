//! Keeps the list of predecessors in Lustre, so that it outlasts a restart and a switchover.
//!
//! A *predecessor* is an earlier daemon that did not stop cleanly. The MDTs may still send requests to its
//! mount.

use std::io;
use std::time::Duration;

use coordinatool_lustre::guard::StoredPredecessor;
use coordinatool_lustre::link::CurrentMount;
use coordinatool_lustre::mount::Mount;
use tokio::sync::oneshot;

use super::Reconciler;

/// How often the list in memory is compared with what was stored last. An unchanged list needs no I/O.
const COMPARE_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Loads the stored predecessors, and then stores each change. Runs until the future is dropped.
pub(super) async fn follow(reconciler: &Reconciler) {
    let Some(mount) = &reconciler.mount else { return std::future::pending().await };
    loop {
        if let Err(error) = load_and_update(reconciler, mount).await {
            tracing::warn!(
                "cannot store the list of failed daemons on the Lustre file system, so the next daemon may \
                 not adopt their requests: {error}"
            );
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Adds the predecessors that are stored in Lustre to the list in memory. Then keeps the list in Lustre up to
/// date: it holds the predecessors that may still be registered, except those that ran on this daemon's own
/// mount. Returns only after an error.
async fn load_and_update(reconciler: &Reconciler, mount: &CurrentMount) -> io::Result<()> {
    let archive_ids = reconciler.state.lock().archive_ids.clone();
    let served_archive_ids = archive_ids.clone();
    let mut stored =
        on_thread(mount, move |mount| StoredPredecessor::list(mount, &served_archive_ids)).await?;

    // Skip the predecessors that used this daemon's mount, because this daemon's registration has replaced
    // theirs.
    let own_uuid = reconciler.client_uuid();
    let is_other_mount = |predecessor: &StoredPredecessor| Some(predecessor.uuid()) != own_uuid.as_deref();
    for predecessor in stored.iter().filter(|predecessor| is_other_mount(predecessor)) {
        reconciler.predecessors.add_stored(predecessor);
    }

    loop {
        let mut current = reconciler.predecessors.possibly_registered(&archive_ids);
        current.retain(is_other_mount);

        for new in current.iter().filter(|predecessor| !stored.contains(predecessor)) {
            let new = new.clone();
            on_thread(mount, move |mount| new.store(mount)).await?;
        }
        for gone in stored.into_iter().filter(|predecessor| !current.contains(predecessor)) {
            on_thread(mount, move |mount| gone.delete(mount)).await?;
        }
        stored = current;

        tokio::time::sleep(COMPARE_INTERVAL).await;
    }
}

/// Runs `call` on a separate thread, because it can block until Lustre has evicted an unresponsive client.
/// The daemon does not wait for that thread when it exits.
async fn on_thread<T: Send + 'static>(
    mount: &CurrentMount,
    call: impl FnOnce(&Mount) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let mount = mount.get();
    let (sender, result) = oneshot::channel();
    // The send fails only if the term has ended.
    coordinatool_system::threads::spawn_detached("predecessors", move || drop(sender.send(call(&mount))))?;
    result.await.map_err(io::Error::other)?
}
