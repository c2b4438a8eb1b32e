//! The HSM actions on files, with Lustre's rules for when each is complete or not allowed.

use coordinatool_lustre::file::HsmFile;
use lustreapi_sys::abi::{
    HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_LOST, HS_NOARCHIVE, HS_NORELEASE, HS_RELEASED, HUA_ARCHIVE,
    HUA_RELEASE, HUA_REMOVE, HUA_RESTORE,
};

use crate::options::files::FileAction;
use crate::output::tables;

impl FileAction {
    /// Returns the action's `HUA_*` code.
    pub fn hua(self) -> u32 {
        match self {
            Self::Archive => HUA_ARCHIVE,
            Self::Restore => HUA_RESTORE,
            Self::Release => HUA_RELEASE,
            Self::Remove => HUA_REMOVE,
        }
    }

    pub(crate) fn verb(self) -> &'static str {
        match self {
            Self::Archive => "archive",
            Self::Restore => "restore",
            Self::Release => "release",
            Self::Remove => "remove",
        }
    }

    pub(crate) fn past_participle(self) -> &'static str {
        match self {
            Self::Archive => "archived",
            Self::Restore => "restored",
            Self::Release => "released",
            Self::Remove => "removed from the archive",
        }
    }

    /// Returns whether a file with these HSM flags is in the target state. The MDT sets the flags before it
    /// drops the request.
    pub fn is_reached(self, flags: u32) -> bool {
        match self {
            Self::Archive => flags & (HS_ARCHIVED | HS_DIRTY | HS_LOST) == HS_ARCHIVED,
            Self::Restore => flags & HS_RELEASED == 0,
            Self::Release => flags & HS_RELEASED != 0,
            Self::Remove => flags & (HS_ARCHIVED | HS_EXISTS) == 0,
        }
    }

    /// Returns why Lustre would reject the action. See `mdt_hsm_is_action_compat` (mdt/mdt_coordinator.c) and
    /// `mdt_hsm_release` (mdt/mdt_open.c). `archive_id` is the archive that the user has asked for. The text
    /// continues a sentence that starts with the file's name.
    pub fn obstacle(self, file: &HsmFile, archive_id: u32) -> Option<String> {
        let has_flag = |flags: u32| file.flags & flags != 0;

        // A file can have a copy in only one archive. The id 0 means that the user has not chosen one.
        let wants_other_archive = archive_id != 0 && archive_id != file.archive_id;
        if self == Self::Archive && has_flag(HS_EXISTS) && wants_other_archive {
            return Some(format!(
                "already has a copy in archive {}; remove that copy first",
                file.archive_id
            ));
        }

        let text = match self {
            Self::Archive if has_flag(HS_RELEASED) && has_flag(HS_LOST) => {
                "is lost: its copy is missing or may be damaged, and Lustre has no data to archive again"
            }
            Self::Archive if has_flag(HS_RELEASED) => "is released: restore it before archiving it again",
            Self::Archive if has_flag(HS_NOARCHIVE) => {
                "has the noarchive flag; clear it with `lfs hsm_clear --noarchive`"
            }

            Self::Restore if has_flag(HS_LOST) => {
                "is lost: its copy is missing from the archive, or may be damaged"
            }
            // The caller does not restore a file that is online, so this file is released.
            Self::Restore if !has_flag(HS_ARCHIVED) => "is released, but has no complete copy in the archive",

            Self::Release if has_flag(HS_NORELEASE) => {
                "has the norelease flag; clear it with `lfs hsm_clear --norelease`"
            }
            Self::Release if has_flag(HS_LOST) => "has lost its copy in the archive: archive it again",
            Self::Release if !has_flag(HS_ARCHIVED) => "is not archived",
            Self::Release if has_flag(HS_DIRTY) => "was changed after it was archived: archive it again",

            Self::Remove if has_flag(HS_RELEASED) => {
                "is released, so its data exists only in the archive; restore it first"
            }
            _ => return None,
        };
        Some(text.to_owned())
    }

    /// Explains the errno with which Lustre rejected the action.
    pub fn refusal(self, errno: i32) -> String {
        let why = match (errno, self) {
            // The MDT returns this error from `mdt_hsm_add_actions` (mdt/mdt_hsm_cdt_client.c, 2.15.8). A
            // coordinator in the state `disabled` does not cause the error, because it still accepts
            // requests.
            (libc::EAGAIN, Self::Archive | Self::Remove | Self::Restore) => {
                "the HSM coordinator of its MDT is stopped or still starting (see mdt.*.hsm_control on \
                 the MDS)"
            }
            // `hsm_action_permission` (mdt/mdt_hsm_cdt_client.c) allows only restores by default.
            (libc::EPERM, Self::Archive | Self::Remove | Self::Restore) => {
                "Lustre does not allow this user to request the action; see \
                     mdt.*.hsm.user_request_mask, group_request_mask and other_request_mask"
            }

            // `obstacle` has ruled out the HSM flags as the cause. That leaves the open for writing, and the comparison
            // of data versions in `mdt_hsm_release` (mdt/mdt_open.c). Each mirror has its own data version.
            (libc::EPERM, Self::Release) => {
                "cannot be released: it is immutable or append-only (see `lsattr`), or its data version changed \
                 after it was archived, for example by `lfs mirror extend` or `split`. In that case, set the flag \
                 `prefer` on one mirror if it has several, run `ctool file archive --force` on it, and release it again"
            }

            // The MDT returns this error from `mdt_hsm_request` (mdt/mdt_hsm.c).
            (libc::EACCES, _) => {
                "the file is not writable, or the nodemap of this host does not allow hsm_ops"
            }
            (libc::EBUSY | libc::ETXTBSY, Self::Release) => "cannot be released while a process has it open",
            // The release guard returns this error for a replaced name, and `mdt_hsm_release` for a broken lease.
            (libc::ESTALE, Self::Release) => "was opened or replaced during its release; try again",
            (libc::ENOENT, _) => "was deleted before the request was submitted",
            _ => return tables::errno(errno),
        };
        why.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For each state, the four characters stand for archive, restore, release and remove: `=` is already
    /// done, `+` is allowed, `-` is rejected.
    #[test]
    fn the_allowed_actions_depend_on_the_hsm_flags() {
        let cases = [
            (0, "+=-="),
            (HS_EXISTS, "+=-+"),
            (HS_EXISTS | HS_ARCHIVED, "==++"),
            (HS_EXISTS | HS_ARCHIVED | HS_DIRTY, "+=-+"),
            (HS_EXISTS | HS_ARCHIVED | HS_RELEASED, "=+=-"),
            (HS_EXISTS | HS_ARCHIVED | HS_RELEASED | HS_LOST, "--=-"),
            (HS_EXISTS | HS_ARCHIVED | HS_LOST, "+=-+"),
            (HS_NOARCHIVE, "-=-="),
            (HS_EXISTS | HS_ARCHIVED | HS_NORELEASE, "==-+"),
        ];
        for (flags, want) in cases {
            let file = HsmFile { flags, archive_id: 1, ..HsmFile::default() };
            let actions = [FileAction::Archive, FileAction::Restore, FileAction::Release, FileAction::Remove];
            let found: String = actions
                .iter()
                .map(|action| match (action.is_reached(flags), action.obstacle(&file, 0)) {
                    (true, _) => '=',
                    (_, None) => '+',
                    (_, Some(_)) => '-',
                })
                .collect();
            assert_eq!(found, want, "{flags:#x}");
        }
        let file = HsmFile { flags: HS_EXISTS | HS_DIRTY, archive_id: 1, ..HsmFile::default() };
        assert!(FileAction::Archive.obstacle(&file, 2).is_some_and(|text| text.contains("archive 1")));
        assert_eq!(FileAction::Archive.obstacle(&file, 1), None);
    }
}
