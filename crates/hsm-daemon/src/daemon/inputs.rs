//! Delivers timer ticks and messages from other threads to the core.

use std::rc::Rc;

use coordinatool_hsm_core::Event;
use coordinatool_lustre::link::FromLustre;
use coordinatool_lustre::list;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::Instant;

use crate::committer;
use crate::reconcile::Reconciler;
use crate::restore_ahead::RestoreAhead;
use crate::shell::Shell;

/// A message from another thread.
pub(super) enum Input {
    Lustre(FromLustre),
    /// A result from the file lookup threads.
    Files(Event),
    Store(committer::Report),
}

/// Sends the core a tick at each of its deadlines.
pub(super) async fn timers(shell: Rc<Shell>) {
    loop {
        let Some(at) = shell.next_deadline() else {
            shell.timer.notified().await;
            continue;
        };
        tokio::select! {
            () = tokio::time::sleep_until(Instant::from_std(at)) => {
                if shell.stopping() {
                    return;
                }
                shell.handle(Event::Tick);
                // A busy core repeatedly sets an immediate deadline, so yield to other tasks.
                tokio::task::yield_now().await;
            }
            () = shell.timer.notified() => {}
        }
    }
}

/// The result of closing the store, or `None` if all senders were dropped without one.
pub(super) type Closed = Option<Result<(), String>>;

/// Forwards messages from other threads to the shell until the store is closed.
pub(super) async fn deliver_inputs(
    shell: Rc<Shell>,
    reconciler: Reconciler,
    restore_ahead: Option<RestoreAhead>,
    mut inputs: UnboundedReceiver<Input>,
) -> Closed {
    while let Some(input) = inputs.recv().await {
        match input {
            Input::Lustre(FromLustre::List(bytes)) => {
                deliver_action_list(&shell, &bytes, &reconciler, restore_ahead.as_ref())
            }
            Input::Lustre(FromLustre::Ended { key, errno }) => {
                shell.handle(Event::LustreEnded { key, errno })
            }
            Input::Lustre(FromLustre::Answered(answer)) => shell.handle(Event::LustreAnswered(answer)),
            Input::Lustre(FromLustre::Stopped) => shell.lustre_stopped.notify_one(),
            Input::Files(event) => shell.handle(event),
            Input::Store(committer::Report::Closed(result)) => return Some(result),
            Input::Store(report) => shell.store_report(report),
        }
    }
    None
}

/// Passes the requests of one list from the kernel pipe to the reconciler, to restore-ahead and to the core.
fn deliver_action_list(
    shell: &Shell,
    bytes: &[u8],
    reconciler: &Reconciler,
    restore_ahead: Option<&RestoreAhead>,
) {
    let items = list::read(bytes, reconciler.fsname());
    reconciler.record_action_list(&items);
    if let Some(restore_ahead) = restore_ahead {
        restore_ahead.notice(&items);
    }
    if !items.is_empty() {
        shell.handle(Event::Lustre { items });
    }
}
