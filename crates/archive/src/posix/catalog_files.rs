//! The files of catalogs, in the directory `catalog` of the marker.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

use super::tree::{self, if_exists};
use super::{MARKER, NewFile, Posix, Volume};
use crate::{Adopt, CatalogFiles, Destination, Error, MAX_CATALOG_FILE_BYTES, Result, check_catalog_name};

const DIRECTORY: &str = "catalog";
/// The limit on the depth of a listing. The format itself needs only three levels.
const MAX_LISTED_DEPTH: usize = 8;

impl<V: Volume> Posix<V> {
    fn catalog_path(&self, name: &str) -> Result<PathBuf> {
        check_catalog_name(name)?;
        Ok(self.root.join(MARKER).join(DIRECTORY).join(name))
    }

    /// Writes the file in a staging directory, where [`Destination::clean`] finds what a crash leaves behind.
    fn write_catalog_file(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let staged = self.staging_directory(0).join(format!("catalog_{:016x}.new", self.volume.random()?));
        let write = || {
            // The next two calls do not create the marker directory. So nothing is written if the archive is
            // not mounted.
            tree::create_directory(&self.volume, &self.staging_directory(0))?;
            tree::create_parents(&self.volume, &self.root.join(MARKER), path)?;

            let mut file = self.volume.create(&staged)?;
            file.write(content)?;
            self.volume.sync_files(&[file])?;
            self.volume.rename(&staged, path)?;
            self.sync_parents(path)
        };
        write().inspect_err(|_| drop(self.volume.unlink(&staged)))
    }
}

impl<V: Volume> CatalogFiles for Posix<V> {
    fn put_file(&self, name: &str, content: &[u8]) -> Result<()> {
        let path = self.catalog_path(name)?;
        self.write_catalog_file(&path, content).map_err(cannot("write", &path))
    }

    fn get_file(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let path = self.catalog_path(name)?;
        let content = if_exists(read_regular_file(&path)).map_err(cannot("read", &path))?;
        if content.is_none() {
            self.probe(Adopt::Never)?;
        }
        Ok(content)
    }

    fn list_files(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        let path = self.catalog_path(directory)?;
        let mut files = Vec::new();
        list_into(&self.volume, &mut files, &path, directory, MAX_LISTED_DEPTH)
            .map_err(cannot("list", &path))?;
        if files.is_empty() {
            self.probe(Adopt::Never)?;
        }
        Ok(files)
    }

    fn delete_file(&self, name: &str) -> Result<()> {
        let path = self.catalog_path(name)?;
        if_exists(self.volume.unlink(&path)).map_err(cannot("delete", &path))?;

        // This fails unless the file was the last one in its directory.
        if let Some(directory) = path.parent() {
            let _ = self.volume.rmdir(directory);
        }
        Ok(())
    }
}

fn cannot(verb: &str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |error| Error::destination(format_args!("{verb} {}", path.display()), error)
}

/// Reads a regular file. Does not follow a symbolic link, and does not block if `path` is a FIFO.
fn read_regular_file(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)?;
    let stat = file.metadata()?;
    if !stat.is_file() {
        return Err(Errno::INVAL.into());
    }
    if stat.len() > MAX_CATALOG_FILE_BYTES {
        return Err(Errno::FBIG.into());
    }

    let mut content = Vec::with_capacity(stat.len() as usize);
    file.take(stat.len()).read_to_end(&mut content)?;
    Ok(content)
}

/// `prefix` is the name of `directory` among the catalog files.
fn list_into(
    volume: &impl Volume,
    files: &mut Vec<(String, u64)>,
    directory: &Path,
    prefix: &str,
    depth: usize,
) -> io::Result<()> {
    for name in tree::names(volume, directory)? {
        let path = directory.join(&name);
        let Some(stat) = if_exists(volume.lstat(&path))? else { continue };
        if stat.is_file() {
            files.push((format!("{prefix}{name}"), stat.attributes.size));
        } else if stat.is_dir() && depth > 0 {
            list_into(volume, files, &path, &format!("{prefix}{name}/"), depth - 1)?;
        }
    }
    Ok(())
}
