//! The value of `system.posix_acl_access`: a version and a list of entries, all little-endian (acl(5)).

use super::user::{Access, User};

const VERSION: u32 = 2;
const ENTRY_BYTES: usize = 8;

const ACL_USER_OBJ: u16 = 0x01;
const ACL_USER: u16 = 0x02;
const ACL_GROUP_OBJ: u16 = 0x04;
const ACL_GROUP: u16 = 0x08;
const ACL_MASK: u16 = 0x10;
const ACL_OTHER: u16 = 0x20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acl(Vec<Entry>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Entry {
    tag: u16,
    /// The bits for read, write and execute.
    access: u16,
    id: u32,
}

impl Acl {
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let mut entries = Vec::new();
        for entry in bytes.strip_prefix(&VERSION.to_le_bytes())?.chunks(ENTRY_BYTES) {
            let (tag, rest) = entry.split_first_chunk()?;
            let (access, id) = rest.split_first_chunk()?;
            entries.push(Entry {
                tag: u16::from_le_bytes(*tag),
                access: u16::from_le_bytes(*access) & 0o7,
                id: u32::from_le_bytes(*id.first_chunk()?),
            });
        }
        Some(Self(entries))
    }

    /// Decides for a user who does not own the file, as in "Access check algorithm" of acl(5).
    pub(crate) fn grants(&self, user: &User, access: Access, file_gid: u32) -> bool {
        let mask = self.mode() >> 3;
        if let Some(entry) = self.0.iter().find(|entry| entry.tag == ACL_USER && entry.id == user.uid) {
            return access.is_granted_by(entry.access & mask);
        }

        // A single group entry must grant all requested bits. For a user who is in any of the listed groups,
        // the entry for "other" does not apply.
        let mut is_member = false;
        for entry in &self.0 {
            let gid = match entry.tag {
                ACL_GROUP_OBJ => file_gid,
                ACL_GROUP => entry.id,
                _ => continue,
            };
            if user.groups.contains(&gid) {
                is_member = true;
                if access.is_granted_by(entry.access & mask) {
                    return true;
                }
            }
        }
        !is_member && access.is_granted_by(self.mode())
    }

    /// Returns the mode bits that a file can keep without this ACL, so that no user gains access. With an
    /// ACL, the mode's group bits are only the mask, and an entry can deny a user or group the access that
    /// others have.
    pub fn mode_limit(&self) -> u16 {
        let mut limit = 0o7777;
        for entry in &self.0 {
            let denied = !entry.access & 0o7;
            limit &= !match entry.tag {
                ACL_USER | ACL_MASK => denied << 3 | denied,
                ACL_GROUP_OBJ => denied << 3,
                ACL_GROUP => denied,
                _ => 0,
            };
        }
        limit
    }

    /// Returns the nine permission bits of a file with this ACL.
    pub fn mode(&self) -> u16 {
        let access = |tag| self.0.iter().find(|entry| entry.tag == tag).map_or(0, |entry| entry.access);
        access(ACL_USER_OBJ) << 6 | access(self.group_class()) << 3 | access(ACL_OTHER)
    }

    /// Returns the ACL as it is after `chmod go=`. A later `chmod` to [`Self::mode`] restores the original
    /// ACL.
    pub fn closed(&self) -> Vec<u8> {
        let mut bytes = VERSION.to_le_bytes().to_vec();
        for entry in &self.0 {
            let is_closed = entry.tag == self.group_class() || entry.tag == ACL_OTHER;
            let access = if is_closed { 0 } else { entry.access };
            bytes.extend(entry.tag.to_le_bytes());
            bytes.extend(access.to_le_bytes());
            bytes.extend(entry.id.to_le_bytes());
        }
        bytes
    }

    /// Returns the entry that the group bits of the mode stand for.
    fn group_class(&self) -> u16 {
        if self.0.iter().any(|entry| entry.tag == ACL_MASK) { ACL_MASK } else { ACL_GROUP_OBJ }
    }
}
