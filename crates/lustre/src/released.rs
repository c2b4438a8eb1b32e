//! Aliases for the names that methods had in earlier versions of coordinatool.

use coordinatool_hsm_protocol::action::ActionItem;
use coordinatool_hsm_protocol::lustre_call::LustreCall;

use crate::calls::Calls;
use crate::mount::MountError;

impl Calls {
    /// The name that [`Self::complete_request`] had in earlier releases.
    pub fn end(&self, item: ActionItem, errno: i32) {
        self.complete_request(item, errno)
    }

    /// The name that [`Self::submit`] had in earlier releases.
    pub fn ask(&self, call: LustreCall) {
        self.submit(call)
    }
}

impl MountError {
    /// The name that [`Self::is_transient`] had in earlier releases.
    pub fn may_pass(&self) -> bool {
        self.is_transient()
    }
}
