//! Reads the properties of a Lustre file that are stored with its copy or compared with it.

use std::ffi::OsString;
use std::fs::File;
use std::io;

use coordinatool_archive::reference::{References, XATTR_NAMESPACE, Xattrs};
use coordinatool_archive::{
    Attributes, DataVersion, Error, Expected, Fid, InodeState, Origin, Result, Stamp,
};
use coordinatool_lustre::{attributes, import};
use rustix::fs::{SeekFrom, seek};

/// Turns the error of a Lustre call into an [`Error`].
pub trait LustreResult<T> {
    /// `operation` completes the sentence "cannot ...".
    fn or_cannot(self, operation: &str) -> Result<T>;
}

impl<T, E: Into<io::Error>> LustreResult<T> for std::result::Result<T, E> {
    fn or_cannot(self, operation: &str) -> Result<T> {
        self.map_err(|error| Error::lustre(operation, error))
    }
}

/// Returns the attributes of a file that is not released.
pub fn current_attributes(file: &File) -> Result<Attributes> {
    // After a restore, `stat` can return an outdated size. A seek always queries the OSTs (`ll_file_seek`).
    let size = seek(file, SeekFrom::End(0)).or_cannot("read the file's size")?;

    // The open and the seek have already fetched the other attributes. A fresh `stat` would cost two RPCs.
    // The first gets a lock on the attributes. The second cancels that lock later, when the xattr that refers
    // to the archive copy is stored.
    Ok(Attributes { size, ..cached_attributes(file)? })
}

/// Returns the attributes that the client already has. Unlike `stat`, this never waits for a running restore.
pub fn cached_attributes(file: &File) -> Result<Attributes> {
    let stat = attributes::cached_stat(file).or_cannot("read the file's attributes")?;
    Ok(Attributes {
        size: stat.stx_size,
        mode: stat.stx_mode.into(),
        uid: stat.stx_uid,
        gid: stat.stx_gid,
        atime: stat.stx_atime.tv_sec,
        mtime: stat.stx_mtime.tv_sec,
    })
}

/// Returns the properties that a current copy of a file with this size must have.
pub fn expected_copy(file: &File, fid: Fid, size: u64) -> Result<Expected> {
    Ok(Expected {
        // As in a restore, accept a copy of any size for an empty file. The file may have been created only
        // to receive another file's copy through `--rebind`.
        size: Some(size).filter(|size| *size > 0),
        mtime: Some(cached_attributes(file)?.mtime),
        stamp: stamp(file, fid)?,
        reference: References::read(file, fid)?.current(),
        origin: Origin::read(file, fid)?,
        inode: Some(inode_state(file)?),
    })
}

pub fn inode_state(file: &File) -> Result<InodeState> {
    let stat = attributes::cached_stat(file).or_cannot("read the file's attributes")?;
    let archived = attributes::archived_version(file).or_cannot("read the file's data version")?;
    Ok(InodeState {
        ctime: stat.stx_ctime.tv_sec,
        archived_version: archived.map(|archived| DataVersion(archived.version)),
        is_released: archived.is_some_and(|archived| archived.is_released),
    })
}

/// Returns the length that the copy of a released file must have, if that is known. `has_reference` is true
/// if the file has an xattr that names its archived version: a reference, or the older stamp.
pub fn size_of_copy(released: &File, has_reference: bool) -> Result<Option<u64>> {
    if let Some(size) = attributes::size_at_release(released).or_cannot("read the size at release")? {
        return Ok(Some(size));
    }

    // The file was imported, or is being truncated.
    let Some(size) = import::size_at_import(released).or_cannot("read the size at import")? else {
        return Ok(None);
    };
    // An import does not write the xattr that names the archived version. If the file has that xattr
    // (`has_reference`), the file was archived after the import, and the size at the import may be outdated.
    if has_reference || cached_attributes(released)?.size != size { Ok(None) } else { Ok(Some(size)) }
}

/// Returns the file's extended attributes. It leaves out the attributes of coordinatool, and the Lustre
/// layout, which is stored separately in a copy.
pub fn xattrs(file: &File) -> Result<Vec<(OsString, Vec<u8>)>> {
    let mut xattrs = Vec::new();
    for name in file.names().or_cannot("list the extended attributes")? {
        let bytes = name.as_encoded_bytes();
        if name == "lustre.lov" || name == "trusted.lov" || bytes.starts_with(XATTR_NAMESPACE.as_bytes()) {
            continue;
        }

        let value = attributes::extended(file, bytes).or_cannot("read an extended attribute")?;
        xattrs.extend(value.map(|value| (name, value)));
    }
    Ok(xattrs)
}

pub fn stamp(file: &File, fid: Fid) -> Result<Option<Stamp>> {
    match attributes::extended(file, Stamp::XATTR).or_cannot("read the file's stamp")? {
        // `rsync -X` makes an empty copy of an xattr that is removed while it runs.
        Some(value) if value.is_empty() => Ok(None),
        Some(value) => Stamp::decode(fid, &value).map_err(|error| Error::Lustre {
            errno: libc::EPROTO,
            message: format!(
                "{error}; if the xattr {} of {fid} is damaged, delete it with `setfattr -x`",
                Stamp::XATTR
            ),
        }),
        None => Ok(None),
    }
}
