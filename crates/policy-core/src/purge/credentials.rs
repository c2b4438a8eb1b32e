//! Chooses credentials with which `rmfid` can remove the users' names of a file, but not its name in a batch.
//!
//! A batch is also append-only, but an MDT with ldiskfs forgets that flag in a restart before Lustre 2.17
//! (LU-16569). It does store the batch's owner and mode: the batch is sticky, and nobody may write to it.

use crate::ports::{Credentials, Examined, Parent};

const STICKY: u16 = 0o1000;
const OWNER_MAY_WRITE: u16 = 0o200;
const WRITE_AND_SEARCH: u16 = 0o3;

impl Examined {
    /// Returns `None` if only credentials that can also empty a batch can remove the file's names.
    pub fn credentials_that_stop_at_batch(&self) -> Option<Credentials> {
        let file = &self.details.attributes;

        // The sticky bit restricts neither the owner of the file nor that of the directory (`mdd_is_sticky`).
        let is_sticky_for_root = |parent: &Parent| parent.permissions & STICKY != 0 && parent.uid != 0;
        if file.uid != 0 && !self.parents.iter().any(is_sticky_for_root) {
            return Some(Credentials::RootWithoutFowner);
        }

        // Unlike an unlink, `rmfid` needs the permission to write the file (`mdt_rmfid_check_permission`).
        if file.permissions & OWNER_MAY_WRITE == 0 {
            return None;
        }
        let mut groups = self.parents.iter().map(|parent| parent.gid).chain([file.gid]);
        let gid =
            groups.find(|gid| self.parents.iter().all(|parent| parent.is_writable_by(file.uid, *gid)))?;
        Some(Credentials::Owner { uid: file.uid, gid })
    }
}

impl Parent {
    fn is_writable_by(&self, uid: u32, gid: u32) -> bool {
        let permissions = if uid == self.uid {
            self.permissions >> 6
        } else if gid == self.gid {
            self.permissions >> 3
        } else {
            self.permissions
        };
        permissions & WRITE_AND_SEARCH == WRITE_AND_SEARCH
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Fid;
    use crate::file::{Attributes, Details};

    #[test]
    fn no_credentials_can_empty_a_batch() {
        let owner = |uid| Some(Credentials::Owner { uid, gid: 50 });
        for ((uid, permissions), (parent_uid, parent_permissions), expected) in [
            ((7, 0o444), (8, 0o555), Some(Credentials::RootWithoutFowner)),
            ((7, 0o444), (0, 0o1777), Some(Credentials::RootWithoutFowner)),
            ((7, 0o644), (8, 0o1770), owner(7)),
            ((7, 0o444), (8, 0o1777), None),
            ((0, 0o600), (0, 0o755), owner(0)),
            ((0, 0o600), (8, 0o775), owner(0)),
            ((0, 0o600), (8, 0o755), None),
        ] {
            let attributes = Attributes { uid, permissions, ..Attributes::default() };
            let file = Examined {
                details: Details { attributes, ..Details::default() },
                parents: vec![Parent {
                    fid: Fid::default(),
                    uid: parent_uid,
                    gid: 50,
                    permissions: parent_permissions,
                }],
                places: None,
                is_empty_directory: false,
                data_on_mdt: Default::default(),
            };
            assert_eq!(file.credentials_that_stop_at_batch(), expected, "{file:?}");
        }
    }
}
