//! Connects the daemon to Lustre: adopts or creates the copytool registration, starts the worker threads, and
//! hands the registration over to the next run.
//!
//! A *registration* makes the MDTs send requests to a mount. It consists of the kernel pipe on which they
//! arrive and a descriptor of the mount's root. A *run* is one process of the daemon.

use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_hsm_protocol::action::ActionItem;
use coordinatool_hsm_protocol::lustre_call::LustreCall;
use coordinatool_lustre::calls::Calls;
use coordinatool_lustre::kuc::Copytool;
use coordinatool_lustre::link::{CurrentMount, FromLustre, LustreCallback};
use coordinatool_lustre::mount;
use tokio::sync::mpsc::UnboundedSender;

use super::inputs::Input;
use super::term::InputChannel;
use super::{Daemon, DaemonError};
use crate::files::Files;
use crate::handover;
use crate::handover::Registration;
use crate::shell::{LustreCalls, Shell};

/// How long an exiting process waits for the MDTs to end its registrations.
const UNREGISTER_TIMEOUT: Duration = Duration::from_secs(2);

impl Daemon<'_> {
    /// Returns the mount, or `None` without Lustre. If the previous run has handed over its copytool
    /// registration for this mount, puts that registration into `channel`.
    ///
    /// Takes `self.mount`, so call it only once. An adopted registration starts sending requests to `channel`
    /// at once. A registration for another mount is added to `stale_registrations`, to be ended later.
    pub(super) fn adopt_registration(
        &mut self,
        channel: &mut InputChannel,
    ) -> Result<Option<CurrentMount>, DaemonError> {
        let inherited = self.inherited.registration();
        let Some(mount) = self.mount.take() else { return Ok(None) };
        let Some(Registration { pipe, root }) = inherited else {
            return Ok(Some(CurrentMount::new(mount)));
        };

        match mount.adopt(root) {
            Ok(mount) => {
                let mount = CurrentMount::new(mount);
                let ids = self.settings.hsm.archive_ids.clone();
                let copytool = Copytool::adopt(mount.clone(), ids, lustre_sender(&channel.sender), pipe)?;
                channel.adopted_copytool = Some(copytool);
                Ok(Some(mount))
            }
            Err((mount, root)) => {
                tracing::warn!(
                    "the mount has changed since the previous run; discarding that run's copytool \
                     registration"
                );
                // Close the pipe first, to unblock the kernel if it is waiting to write to it.
                drop(pipe);
                self.stale_registrations.push(root);
                Ok(Some(CurrentMount::new(mount)))
            }
        }
    }

    /// Registers as a copytool unless the previous run's registration was adopted, and lets the shell call
    /// Lustre.
    ///
    /// Before registering, ends the registrations in `stale_registrations`. Also starts the threads for file
    /// lookups. Without a mount, returns `None`, and every Lustre call of the shell fails.
    pub(super) async fn connect_lustre(
        &mut self,
        mount: Option<CurrentMount>,
        adopted_copytool: Option<Copytool>,
        shell: &Rc<Shell>,
        inputs: &UnboundedSender<Input>,
    ) -> Result<Option<Copytool>, DaemonError> {
        let send = lustre_sender(inputs);
        let Some(mount) = mount else {
            shell.connect_lustre(Rc::new(NoLustre { send }), self.start_files(None, inputs)?);
            return Ok(None);
        };

        let copytool = match adopted_copytool {
            Some(copytool) => copytool,
            None => {
                let ids = self.settings.hsm.archive_ids.clone();
                let stale_registrations = std::mem::take(&mut self.stale_registrations);
                let mount = mount.clone();
                let send = Arc::clone(&send);
                // Registering waits for every MDT. Do it on another thread, because the election must keep
                // running in the meantime.
                let register = tokio::task::spawn_blocking(move || {
                    Copytool::replace(stale_registrations, mount, ids, send)
                });
                register.await.map_err(std::io::Error::other)??
            }
        };

        let files = self.start_files(Some(mount.clone()), inputs)?;
        shell.connect_lustre(Rc::new(Calls::start(mount, send)?), files);
        Ok(Some(copytool))
    }

    /// Starts the threads that query files and the file system.
    fn start_files(
        &self,
        mount: Option<CurrentMount>,
        inputs: &UnboundedSender<Input>,
    ) -> Result<Rc<Files>, DaemonError> {
        let inputs = inputs.clone();
        let space = self.settings.hsm.archives_first_when_full.is_some();
        let files = Files::start(mount, self.settings.locator.clone(), space, move |event| {
            // The send only fails while the process is exiting.
            let _ = inputs.send(Input::Files(event));
        });
        Ok(Rc::new(files?))
    }

    /// Passes the listening sockets, and the registration of `copytool`, to the service manager, if there is
    /// one, for the next run. All requests read from the pipe must already be stored.
    pub(super) fn hand_over(&self, listeners: &[std::net::TcpListener], copytool: Option<Copytool>) {
        if !handover::possible() {
            return;
        }

        let registration = copytool
            .and_then(|mut copytool| copytool.take_registration())
            .map(|(pipe, root)| Registration { pipe, root });
        let ids = &self.settings.hsm.archive_ids;
        let listeners: Vec<_> = listeners.iter().map(AsFd::as_fd).collect();
        let passed = match registration {
            Some(_) => "the listening sockets and the copytool registration",
            None => "the listening sockets",
        };

        let result = handover::keep(&listeners, registration.as_ref(), ids);
        match &result {
            Ok(()) => tracing::info!("passed {passed} to the service manager for the next run"),
            Err(error) => tracing::warn!("cannot pass {passed} to the next run: {error}"),
        }

        // If the service manager did not keep the descriptors, closing them may end the registration. Close
        // the pipe first, which unblocks the kernel before that happens.
        if let Some(Registration { pipe, root }) = registration {
            drop(pipe);
            if result.is_err() {
                end_registrations(vec![root]);
            }
        }
    }
}

/// Ends the copytool registrations that previous runs made through these mount roots. Waits only briefly for
/// the MDTs, because the process is about to exit.
pub fn end_registrations(roots: Vec<OwnedFd>) {
    if roots.is_empty() {
        return;
    }
    let (ended, wait) = std::sync::mpsc::channel();
    let end = move || {
        roots.into_iter().for_each(mount::end_registration);
        // The receiver may already have timed out.
        let _ = ended.send(());
    };
    if coordinatool_system::threads::spawn_detached("unregister", end).is_ok() {
        // After an error or a timeout, the descriptors in `roots` are closed when the process exits.
        let _ = wait.recv_timeout(UNREGISTER_TIMEOUT);
    }
}

/// Returns the callback through which the Lustre threads send messages to the main loop.
fn lustre_sender(inputs: &UnboundedSender<Input>) -> LustreCallback {
    let inputs = inputs.clone();
    Arc::new(move |message| {
        // The send only fails while the process is exiting.
        let _ = inputs.send(Input::Lustre(message));
    })
}

/// Replaces the Lustre calls when the daemon runs without Lustre. Every call fails, because no MDT has the
/// request.
struct NoLustre {
    send: LustreCallback,
}

impl LustreCalls for NoLustre {
    fn end(&self, item: ActionItem, _errno: i32) {
        (self.send)(FromLustre::Ended { key: item.key(), errno: libc::ENOENT });
    }

    fn ask(&self, call: LustreCall) {
        (self.send)(FromLustre::Answered(call.answer(libc::ENOTCONN)));
    }
}

impl LustreCalls for Calls {
    fn end(&self, item: ActionItem, errno: i32) {
        self.complete_request(item, errno);
    }

    fn ask(&self, call: LustreCall) {
        self.submit(call);
    }
}
