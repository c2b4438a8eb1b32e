//! Links a file into a directory of another project.
//!
//! A project directory accepts links only to files of the same project (`mdd_link`), so the file must have
//! that project for a moment. Meanwhile, an xattr stores the file's original project, so that a crash does
//! not lose it.

use std::ffi::CStr;
use std::io;
use std::os::fd::OwnedFd;

use coordinatool_lustre::attributes;
use rustix::fs::{AtFlags, OFlags, XattrFlags, fremovexattr, fsetxattr, linkat};
use rustix::io::Errno;

use crate::client::DirectoryEntry;
use crate::errors::IoResultExt;
use crate::formats::xattrs;

const OWN_PROJECT: &CStr = c"trusted.coordinatool.project";

/// Creates the hard link `new` to `file`. The file keeps its project id. If an interrupted call has left the
/// file with another project id, the original id is restored first.
pub(crate) fn link(file: &DirectoryEntry<'_>, new: &DirectoryEntry<'_>) -> io::Result<()> {
    repair_project(file)?;
    let attempt = || linkat(file.directory, &file.name, new.directory, &new.name, AtFlags::empty());
    if attempt().none_on_errno(Errno::XDEV)?.is_some() {
        return Ok(());
    }

    let file = file.open(OFlags::NONBLOCK)?;
    let project = attributes::project(&file)?;
    fsetxattr(&file, OWN_PROJECT, project.to_string().as_bytes(), XattrFlags::empty())?;
    attributes::set_project(&file, attributes::project(new.directory)?, false)?;
    let linked = attempt();
    set_back(&file, project)?;
    Ok(linked?)
}

/// Returns the project that an interrupted [`link`] has yet to give back to the file.
pub(crate) fn pending_project(file: &DirectoryEntry<'_>) -> io::Result<Option<u32>> {
    let value = file.xattr(OWN_PROJECT).none_on_errno(Errno::OPNOTSUPP)?.flatten();
    Ok(value.as_deref().and_then(xattrs::project))
}

pub(crate) fn repair_project(file: &DirectoryEntry<'_>) -> io::Result<()> {
    match pending_project(file)? {
        Some(project) => set_back(&file.open(OFlags::NONBLOCK)?, project),
        None => Ok(()),
    }
}

fn set_back(file: &OwnedFd, project: u32) -> io::Result<()> {
    attributes::set_project(file, project, false)?;
    Ok(fremovexattr(file, OWN_PROJECT)?)
}
