//! A user, and the access that the mode and the ACL of one file grant.

use std::ffi::CString;

use nix::unistd::{self, Group, Uid};

use super::acl::Acl;

/// The bits for read, write and execute that an operation needs together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Access(u16);

impl Access {
    pub const READ: Self = Self(0o4);
    pub const WRITE: Self = Self(0o2);
    /// To look up a name in a directory.
    pub const SEARCH: Self = Self(0o1);
    /// To add a name to a directory.
    pub const CREATE: Self = Self(0o3);

    pub(crate) fn is_granted_by(self, bits: u16) -> bool {
        bits & self.0 == self.0
    }
}

/// The attributes of a file that decide about access.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilePermissions {
    pub uid: u32,
    pub gid: u32,
    /// Ignored if there is an ACL, which has the same bits.
    pub mode: u16,
    pub acl: Option<Acl>,
}

#[derive(Debug, thiserror::Error)]
pub enum LookupError {
    #[error("the user id {0} is unknown on the host of the service")]
    Unknown(u32),
    #[error("cannot look up the user id {uid} on the host of the service: {source}")]
    NameService { uid: u32, source: nix::Error },
}

/// A user without any capability, even if the id is 0.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    pub uid: u32,
    /// The primary and the supplementary groups.
    pub groups: Vec<u32>,
    /// The name of the user, and the names of the user's groups.
    pub account_names: Vec<String>,
}

impl User {
    /// Queries this host's name service, which can block. An unknown user is an error, because a group can
    /// also deny access.
    pub fn look_up(uid: u32) -> Result<Self, LookupError> {
        let failed = |source| LookupError::NameService { uid, source };
        let account = unistd::User::from_uid(Uid::from_raw(uid)).map_err(failed)?;
        let account = account.ok_or(LookupError::Unknown(uid))?;
        let name = CString::new(account.name.as_str()).map_err(|_| LookupError::Unknown(uid))?;
        let groups = unistd::getgrouplist(&name, account.gid).map_err(failed)?;

        let mut account_names = vec![account.name];
        for gid in &groups {
            account_names.extend(Group::from_gid(*gid).map_err(failed)?.map(|group| group.name));
        }
        Ok(Self { uid, groups: groups.iter().map(|gid| gid.as_raw()).collect(), account_names })
    }

    /// Follows `acl_permission_check` in Linux's fs/namei.c.
    pub fn may(&self, access: Access, file: &FilePermissions) -> bool {
        let mode = file.acl.as_ref().map_or(file.mode, Acl::mode);
        if file.uid == self.uid {
            return access.is_granted_by(mode >> 6);
        }

        // Linux ignores an ACL whose mask is empty.
        match &file.acl {
            Some(acl) if mode & 0o070 != 0 => acl.grants(self, access, file.gid),
            _ if self.groups.contains(&file.gid) => access.is_granted_by(mode >> 3),
            _ => access.is_granted_by(mode),
        }
    }

    /// Returns whether the user could find the entry `name` of a directory, and read its attributes.
    ///
    /// Many sites let users pass through the top directories, but not list them. A user can still guess an
    /// entry that is named after the user or after one of the user's groups.
    pub fn may_find(&self, name: &[u8], directory: &FilePermissions) -> bool {
        let is_account_name = self.account_names.iter().any(|known| known.as_bytes() == name);
        self.may(Access::SEARCH, directory) && (is_account_name || self.may(Access::READ, directory))
    }
}
