//! Keeps the released names of methods working.

use coordinatool_hsm_protocol::action::ActionItem;
use coordinatool_hsm_protocol::lustre_call::LustreCall;

use crate::calls::Calls;
use crate::mount::MountError;

impl Calls {
    /// The released name of [`Self::complete_request`].
    pub fn end(&self, item: ActionItem, errno: i32) {
        self.complete_request(item, errno)
    }

    /// The released name of [`Self::submit`].
    pub fn ask(&self, call: LustreCall) {
        self.submit(call)
    }
}

impl MountError {
    /// The released name of [`Self::is_transient`].
    pub fn may_pass(&self) -> bool {
        self.is_transient()
    }
}
