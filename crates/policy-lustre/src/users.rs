//! The file system as an ordinary user sees it.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use coordinatool_lustre::permissions::{Access, OpenFile, User, UserView};
use coordinatool_policy_core::file::Entry;
use coordinatool_policy_core::ports::Result;
use coordinatool_system::parallel;

use crate::client::{DirectoryEntry, Lustre};
use crate::errors::IoResultExt;

impl Lustre {
    pub fn view_of(&self, user: User) -> Result<UserView> {
        UserView::new(user, self.mount.root())
            .or_cannot(|| format!("read the permissions of {}", self.mount_point().display()))
    }

    /// Returns a client that reads and creates by path only where `user` may. It checks the same open
    /// directory that it then uses, so a rename in between cannot bypass the check. Calls by FID are not
    /// checked.
    pub fn acting_for(mut self, user: User) -> Self {
        self.user = Some(Arc::new(user));
        self
    }

    /// Like [`Self::directory_at`], and fails with EACCES if this client acts for a user who lacks `access`.
    pub(crate) fn directory_for(&self, access: Access, path: &[u8]) -> io::Result<OwnedFd> {
        let Some(user) = &self.user else { return self.directory_at(path) };
        let mut view = UserView::new(User::clone(user), self.mount.root())?;
        view.directory_for(access, path)?.descriptor.try_clone()
    }

    /// Returns for each entry whether `directory` still has the file under that name.
    pub fn confirm_names(&self, directory: &OpenFile, entries: &[&Entry]) -> Vec<io::Result<bool>> {
        parallel::map(self.threads, entries, |entry| {
            DirectoryEntry::new(directory.descriptor.as_fd(), entry.name.as_slice())?.is_name_of(entry.fid)
        })
    }
}
