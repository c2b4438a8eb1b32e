//! The calls of a worker to Lustre. The archive simulator answers them from its model.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use coordinatool_archive::reference::Xattrs;
use coordinatool_archive::{Attributes, Fid, InodeState, Result, Stamp};
use coordinatool_destinations::file_properties;
use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_lustre::mount::Mount;
use coordinatool_lustre::transfer::Volatile;
use coordinatool_lustre::{attributes, transfer};
use coordinatool_mover_link::guards::HsmFile;
use coordinatool_mover_link::restore_commit;

/// A mounted Lustre. The module [`transfer`] describes the calls.
pub trait LustreClient: Sync {
    type File: OpenFile;
    type Volatile: VolatileFile;

    /// Opens a file in order to read its data.
    fn open(&self, fid: Fid) -> io::Result<Self::File>;

    /// Opens a file in order to read or change its HSM state.
    fn open_for_state(&self, fid: Fid) -> io::Result<Self::File>;

    /// Returns `None` if the file is deleted, or if its path exceeds PATH_MAX.
    fn path_of(&self, fid: Fid) -> Option<PathBuf>;

    fn create_volatile(
        &self,
        fid: Fid,
        released: &Self::File,
        path: Option<&Path>,
        layout: Option<&[u8]>,
    ) -> io::Result<Self::Volatile>;

    /// See [`transfer::layout_generation_would_wrap`].
    fn layout_generation_would_wrap(&self, volatile: &Self::Volatile) -> io::Result<bool>;

    fn has_released_layout(&self, fid: Fid) -> io::Result<bool>;

    fn progress(&self, key: RequestKey, bytes: Range<u64>) -> io::Result<()>;

    /// Returns the file's data version.
    fn start_archive(&self, item: &ActionItem) -> io::Result<u64>;

    fn end_archive(&self, item: &ActionItem, data_version: u64) -> io::Result<()>;

    fn end_restore(&self, item: &ActionItem, volatile: &Self::Volatile) -> io::Result<()>;

    fn end_restore_without_version(&self, key: RequestKey, volatile: &Self::Volatile) -> io::Result<()>;

    /// Reports a failure with a positive errno, or a successful remove with 0.
    fn end(&self, item: &ActionItem, errno: i32) -> io::Result<()>;
}

/// The file of a request. The module [`file_properties`] describes the calls.
pub trait OpenFile: Xattrs + HsmFile + Sync {
    /// Returns the descriptor from which a destination reads the data.
    fn data(&self) -> &File;

    fn data_version(&self) -> io::Result<u64>;

    fn layout(&self) -> io::Result<Option<Vec<u8>>>;

    fn current_attributes(&self) -> Result<Attributes>;

    fn cached_attributes(&self) -> Result<Attributes>;

    fn inode_state(&self) -> Result<InodeState>;

    fn size_of_copy(&self, has_reference: bool) -> Result<Option<u64>>;

    fn xattrs_to_copy(&self) -> Result<Vec<(OsString, Vec<u8>)>>;

    fn stamp(&self, fid: Fid) -> Result<Option<Stamp>>;
}

/// The nameless file that receives the data of a restore.
pub trait VolatileFile: Send + Sync {
    fn data(&self) -> &File;

    /// Makes the data durable, and applies the times of the released file.
    fn finish(&self) -> io::Result<()>;

    /// Returns the `HS_*` flags.
    fn flags(&self) -> io::Result<u32>;

    /// See [`restore_commit::commit`].
    fn commit(&self) -> io::Result<()>;
}

impl LustreClient for Mount {
    type File = File;
    type Volatile = Volatile;

    fn open(&self, fid: Fid) -> io::Result<File> {
        transfer::open(self, fid)
    }

    fn open_for_state(&self, fid: Fid) -> io::Result<File> {
        self.open_file(fid).map(File::from)
    }

    fn path_of(&self, fid: Fid) -> Option<PathBuf> {
        Mount::path_of(self, fid).ok()
    }

    fn create_volatile(
        &self,
        fid: Fid,
        released: &File,
        path: Option<&Path>,
        layout: Option<&[u8]>,
    ) -> io::Result<Volatile> {
        Volatile::create(self, fid, released, path, layout)
    }

    fn layout_generation_would_wrap(&self, volatile: &Volatile) -> io::Result<bool> {
        transfer::layout_generation_would_wrap(self, volatile)
    }

    fn has_released_layout(&self, fid: Fid) -> io::Result<bool> {
        transfer::has_released_layout(self, fid)
    }

    fn progress(&self, key: RequestKey, bytes: Range<u64>) -> io::Result<()> {
        transfer::progress(self, key, bytes)
    }

    fn start_archive(&self, item: &ActionItem) -> io::Result<u64> {
        transfer::start_archive(self, item)
    }

    fn end_archive(&self, item: &ActionItem, data_version: u64) -> io::Result<()> {
        transfer::end_archive(self, item, data_version)
    }

    fn end_restore(&self, item: &ActionItem, volatile: &Volatile) -> io::Result<()> {
        transfer::end_restore(self, item, volatile)
    }

    fn end_restore_without_version(&self, key: RequestKey, volatile: &Volatile) -> io::Result<()> {
        transfer::end_restore_without_version(self, key, volatile)
    }

    fn end(&self, item: &ActionItem, errno: i32) -> io::Result<()> {
        transfer::end(self, item, errno)
    }
}

impl OpenFile for File {
    fn data(&self) -> &File {
        self
    }

    fn data_version(&self) -> io::Result<u64> {
        attributes::data_version(self)
    }

    fn layout(&self) -> io::Result<Option<Vec<u8>>> {
        attributes::layout(self)
    }

    fn current_attributes(&self) -> Result<Attributes> {
        file_properties::current_attributes(self)
    }

    fn cached_attributes(&self) -> Result<Attributes> {
        file_properties::cached_attributes(self)
    }

    fn inode_state(&self) -> Result<InodeState> {
        file_properties::inode_state(self)
    }

    fn size_of_copy(&self, has_reference: bool) -> Result<Option<u64>> {
        file_properties::size_of_copy(self, has_reference)
    }

    fn xattrs_to_copy(&self) -> Result<Vec<(OsString, Vec<u8>)>> {
        file_properties::xattrs(self)
    }

    fn stamp(&self, fid: Fid) -> Result<Option<Stamp>> {
        file_properties::stamp(self, fid)
    }
}

impl VolatileFile for Volatile {
    fn data(&self) -> &File {
        self.file()
    }

    fn finish(&self) -> io::Result<()> {
        Volatile::finish(self)
    }

    fn flags(&self) -> io::Result<u32> {
        self.file().flags()
    }

    fn commit(&self) -> io::Result<()> {
        restore_commit::commit(self.file())
    }
}
