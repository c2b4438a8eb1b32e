//! Compares the file of an archive request with what it was like when the request began.

use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::num::NonZeroU64;
use std::os::fd::AsRawFd;

use coordinatool_mover_link::guards::ArchiveSource;
use lustreapi_sys::abi;

use crate::attempts::Attempt;
use crate::real::Hcp;

/// A hash of a file's size and mtime, which fits into one atomic word. Releases and restores keep both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StatHash(pub NonZeroU64);

impl StatHash {
    pub(crate) fn of(file: &File) -> io::Result<Self> {
        let metadata = file.metadata()?;
        let mut hasher = DefaultHasher::new();
        (metadata.len(), metadata.modified()?).hash(&mut hasher);
        Ok(Self(NonZeroU64::MIN | hasher.finish()))
    }
}

pub(crate) struct Source<'a> {
    file: &'a File,
    data_version: u64,
    stat: Option<StatHash>,
}

impl<'a> Source<'a> {
    /// Returns `None` if the action handle has an unknown layout.
    ///
    /// # Safety
    ///
    /// `hcp` must be the live action handle of `attempt`.
    pub(crate) unsafe fn of(attempt: &Attempt, hcp: *const Hcp, file: &'a File) -> Option<Self> {
        // SAFETY: every action handle starts with its magic number.
        if unsafe { (*hcp).magic } != abi::CP_PRIV_MAGIC {
            return None;
        }
        // SAFETY: this magic number implies liblustreapi's layout.
        let data_version = unsafe { (*hcp).copy.hc_data_version };
        Some(Self { file, data_version, stat: attempt.stat })
    }
}

impl ArchiveSource for Source<'_> {
    fn data_version(&self) -> u64 {
        self.data_version
    }

    fn has_same_data_version(&self) -> bool {
        /// `_IOR('f', 218, struct ioc_data_version)`.
        const LL_IOC_DATA_VERSION: libc::Ioctl = 0x8010_66da;
        const LL_DV_RD_FLUSH: u32 = 1;
        #[repr(C)]
        struct DataVersion {
            version: u64,
            layout_version: u32,
            flags: u32,
        }

        let mut current = DataVersion { version: 0, layout_version: 0, flags: LL_DV_RD_FLUSH };
        // SAFETY: the argument of this request is a struct ioc_data_version.
        let rc = unsafe { libc::ioctl(self.file.as_raw_fd(), LL_IOC_DATA_VERSION, &mut current) };
        rc == 0 && current.version == self.data_version
    }

    fn was_written(&self) -> io::Result<bool> {
        let now = StatHash::of(self.file)?;
        Ok(self.stat.is_some_and(|at_begin| at_begin != now))
    }
}
