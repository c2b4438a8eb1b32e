//! The permissions that the MDT tests when it removes a name by FID.

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::Attributes;
use coordinatool_policy_core::ports::Credentials;

use super::{Name, Namespace};

pub const STICKY: u16 = 0o1000;
const WRITE: u16 = 0o2;

impl<H> Namespace<H> {
    /// `mdt_rmfid_check_permission` and `mdd_may_delete`.
    pub fn may_remove(&self, credentials: Credentials, fid: Fid, name: &Name) -> bool {
        let directory = match name {
            Name::OfUser(link) => &self.inodes[&link.parent].attributes,
            Name::InBatch(_) => {
                &Attributes { uid: 65534, permissions: STICKY | 0o500, ..Attributes::default() }
            }
        };
        let file = &self.inodes[&fid].attributes;

        let (uid, may_write) = match credentials {
            Credentials::Root => return true,
            Credentials::RootWithoutFowner => (0, true),
            Credentials::Owner { uid, gid } => {
                (uid, may_write(uid, gid, file) && may_write(uid, gid, directory))
            }
        };
        let is_stopped_by_sticky_bit =
            directory.permissions & STICKY != 0 && uid != directory.uid && uid != file.uid;
        may_write && !is_stopped_by_sticky_bit
    }
}

fn may_write(uid: u32, gid: u32, inode: &Attributes) -> bool {
    let shift = match (uid == inode.uid, gid == inode.gid) {
        (true, _) => 6,
        (false, true) => 3,
        (false, false) => 0,
    };
    (inode.permissions >> shift) & WRITE != 0
}
