//! What can be asked for files, and when it is so.

use coordinatool_lustre::file::HsmFile;
use lustreapi_sys::abi::{
    HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_LOST, HS_NOARCHIVE, HS_NORELEASE, HS_RELEASED, HUA_ARCHIVE,
    HUA_RELEASE, HUA_REMOVE, HUA_RESTORE,
};

use crate::hsm::render;

/// What is wanted of files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Aim {
    /// A copy in the archive, as the file is
    Archive,
    /// The data in Lustre
    Restore,
    /// The data in the archive only
    #[value(skip)]
    Release,
    /// No copy in the archive
    Remove,
}

impl Aim {
    /// As requests have it.
    pub fn hua(self) -> u32 {
        match self {
            Self::Archive => HUA_ARCHIVE,
            Self::Restore => HUA_RESTORE,
            Self::Release => HUA_RELEASE,
            Self::Remove => HUA_REMOVE,
        }
    }

    /// The subcommand, and what its files are when it is done.
    pub fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Archive => ("archive", "archived"),
            Self::Restore => ("restore", "restored"),
            Self::Release => ("release", "released"),
            Self::Remove => ("remove", "removed from the archive"),
        }
    }

    /// Whether a file is as it should be. An MDT sets these flags before it forgets the request.
    pub fn is_reached(self, flags: u32) -> bool {
        match self {
            Self::Archive => flags & (HS_ARCHIVED | HS_DIRTY | HS_LOST) == HS_ARCHIVED,
            Self::Restore => flags & HS_RELEASED == 0,
            Self::Release => flags & HS_RELEASED != 0,
            Self::Remove => flags & (HS_ARCHIVED | HS_EXISTS) == 0,
        }
    }

    /// Why Lustre would refuse: `mdt_hsm_is_action_compat` (mdt/mdt_coordinator.c), `mdt_hsm_release` (mdt/mdt_open.c).
    pub fn obstacle(self, file: &HsmFile, archive_id: u32) -> Option<String> {
        let is = |flags: u32| file.flags & flags != 0;
        let text = match self {
            Self::Archive if is(HS_EXISTS) && archive_id != 0 && archive_id != file.archive_id => {
                return Some(format!("has a copy in archive {} already: remove that first", file.archive_id));
            }
            Self::Archive if is(HS_RELEASED) && is(HS_LOST) => {
                "is lost: its copy is missing from the archive, and Lustre has no data to archive again"
            }
            Self::Archive if is(HS_RELEASED) => "is released: restore it before archiving it again",
            Self::Archive if is(HS_NOARCHIVE) => {
                "is marked not to be archived (lfs hsm_clear --noarchive ends that)"
            }
            Self::Restore if is(HS_LOST) => "is lost: its copy is missing from the archive",
            Self::Restore if !is(HS_ARCHIVED) => "is released, but has no whole copy in the archive",
            Self::Release if is(HS_NORELEASE) => {
                "is marked not to be released (lfs hsm_clear --norelease ends that)"
            }
            Self::Release if is(HS_LOST) => "has lost its copy in the archive: archive it again",
            Self::Release if !is(HS_ARCHIVED) => "is not archived",
            Self::Release if is(HS_DIRTY) => "was changed after it was archived: archive it again",
            Self::Remove if is(HS_RELEASED) => "is released: the copy in the archive is all there is of it",
            _ => return None,
        };
        Some(text.to_owned())
    }

    /// What an error of Lustre means.
    pub fn refusal(self, errno: i32) -> String {
        let why = match (errno, self) {
            // `mdt_hsm_add_actions` (mdt/mdt_hsm_cdt_client.c, 2.15.8). A disabled coordinator does accept requests.
            (libc::EAGAIN, Self::Archive | Self::Remove | Self::Restore) => {
                "the HSM coordinator of its MDT is stopped or still starting (see mdt.*.hsm_control on the MDS)"
            }
            // `hsm_action_permission` (mdt/mdt_hsm_cdt_client.c): only restores, unless the parameters say more.
            (libc::EPERM, Self::Archive | Self::Remove | Self::Restore) => {
                "Lustre does not let this user ask for it: mdt.*.hsm.user_request_mask, group_request_mask and \
                 other_request_mask say what users may"
            }
            // The flags were checked before, which leaves the comparison of data versions in `mdt_hsm_release`.
            (libc::EPERM, Self::Release) => {
                "cannot be released: its data version changed after it was archived, for example by `lfs mirror \
                 extend` or `split`. Run `coordinatool-client archive --force` on it, then release it"
            }
            // `mdt_hsm_request` (mdt/mdt_hsm.c).
            (libc::EACCES, _) => "it may not be written, or the nodemap of this host does not allow hsm_ops",
            (libc::EBUSY | libc::ETXTBSY, Self::Release) => "somebody has it open",
            (libc::ENOENT, _) => "it was deleted meanwhile",
            _ => return render::errno(errno),
        };
        why.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each state of a file, and for archive, restore, release and remove: `=` is so already, `+` may be asked, `-` may not.
    #[test]
    fn what_may_be_asked_goes_by_the_state() {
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
            let aims = [Aim::Archive, Aim::Restore, Aim::Release, Aim::Remove];
            let found: String = aims
                .iter()
                .map(|aim| match (aim.is_reached(flags), aim.obstacle(&file, 0)) {
                    (true, _) => '=',
                    (_, None) => '+',
                    (_, Some(_)) => '-',
                })
                .collect();
            assert_eq!(found, want, "{flags:#x}");
        }
        let file = HsmFile { flags: HS_EXISTS | HS_DIRTY, archive_id: 1, ..HsmFile::default() };
        assert!(Aim::Archive.obstacle(&file, 2).is_some_and(|text| text.contains("archive 1")));
        assert_eq!(Aim::Archive.obstacle(&file, 1), None);
    }
}
