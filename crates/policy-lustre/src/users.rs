//! The file system as an ordinary user sees it.

use coordinatool_permissions::{User, UserView};
use coordinatool_policy_core::ports::Result;

use crate::client::Lustre;
use crate::errors::IoResultExt;

impl Lustre {
    pub fn view_of(&self, user: User) -> Result<UserView> {
        UserView::new(user, self.mount.root())
            .or_cannot(|| format!("read the permissions of {}", self.mount_point().display()))
    }
}
