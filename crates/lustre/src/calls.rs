//! Asynchronous calls to the MDTs. Each MDT has its own threads, so an unavailable MDT does not delay calls
//! to the others.

use std::io;
use std::sync::{Arc, Weak};

use coordinatool_hsm_protocol::action::ActionItem;
use coordinatool_hsm_protocol::lustre_call::{LustreAnswer, LustreCall};
use lustreapi_sys::Fid;
use parking_lot::Mutex;

use super::call::Call;
use super::link::{CurrentMount, FromLustre, LustreCallback};
use super::mdt_queue::Execute;
use super::mdt_router::{FindMdt, Router};
use super::mount::Mount;
use super::sys;

/// Submits calls to the MDTs. No method blocks.
pub struct Calls {
    mount: CurrentMount,
    /// The mount for which the router has cached MDT locations. The reference is weak so that it does not
    /// keep an unmounted file system busy.
    routed_mount: Mutex<Weak<Mount>>,
    router: Router,
}

impl std::fmt::Debug for Calls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Calls").finish_non_exhaustive()
    }
}

impl Calls {
    /// Starts the threads that look up each file's MDT, because that lookup can block too. Per-MDT threads
    /// start on demand.
    pub fn start(mount: CurrentMount, notify: LustreCallback) -> io::Result<Self> {
        let execute: Execute = {
            let mount = mount.clone();
            let notify = Arc::clone(&notify);
            Arc::new(move |call: &Call| notify(execute_call(call, &mount)))
        };
        let find: FindMdt = {
            let mount = mount.clone();
            Arc::new(move |fid| find_mdt(fid, &mount))
        };

        let routed_mount = Mutex::new(Arc::downgrade(&mount.get()));
        Ok(Self { mount, routed_mount, router: Router::start(find, execute, notify)? })
    }

    /// Completes a request with a positive errno. The result arrives as [`super::link::FromLustre::Ended`],
    /// with EAGAIN if that MDT's queue is full.
    pub fn complete_request(&self, item: ActionItem, errno: i32) {
        self.route(Call::Complete(Box::new(item), errno));
    }

    /// Submits a call. The result arrives as [`super::link::FromLustre::Answered`], with EAGAIN if that MDT's
    /// queue is full.
    pub fn submit(&self, call: LustreCall) {
        self.route(Call::Other(call));
    }

    fn route(&self, call: Call) {
        let mount = Arc::downgrade(&self.mount.get());
        let mut routed_mount = self.routed_mount.lock();
        if !routed_mount.ptr_eq(&mount) {
            self.router.forget();
            *routed_mount = mount;
        }
        drop(routed_mount);
        self.router.route(call);
    }
}

fn execute_call(call: &Call, mount: &CurrentMount) -> FromLustre {
    let reply = call.execute(&mount.get());

    // ENOENT means that the MDT no longer has the request. The MDT may also have lost the copytool
    // registration, so renew the registration.
    if let FromLustre::Answered(LustreAnswer::KeptAlive { errno: libc::ENOENT, .. }) = reply {
        mount.request_registration_renewal();
    }
    reply
}

fn find_mdt(fid: Fid, mount: &CurrentMount) -> Option<u32> {
    let found = sys::mdt_index(mount.get().root(), fid);
    found.inspect_err(|error| tracing::debug!(%fid, "cannot find the MDT that holds the file: {error}")).ok()
}
