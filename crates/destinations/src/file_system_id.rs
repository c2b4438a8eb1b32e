//! Keeps the id of a Lustre file system in two xattrs of its root directory.
//!
//! `rsync -X` copies these xattrs to another file system, or deletes them. The name of the second xattr therefore
//! contains the root's birth time, which no tool can copy. An id under another birth time is that of another file
//! system. Older movers read only the first xattr, and Lustre has birth times only since 2.14.

use std::io;

use coordinatool_archive::FileSystemId;
use coordinatool_archive::reference::Xattrs;

pub(crate) struct Root<X> {
    pub xattrs: X,
    /// In nanoseconds since 1970.
    pub birth: Option<u128>,
}

impl<X: Xattrs> Root<X> {
    /// Returns the text of the id, or `None` if the file system has no id of its own.
    pub(crate) fn read(&self) -> io::Result<Option<Vec<u8>>> {
        let Some(own_name) = self.own_name() else { return self.xattrs.get(FileSystemId::XATTR) };
        if let Some(value) = self.xattrs.get(&own_name)? {
            return Ok(Some(value));
        }

        // An id without any birth time comes from an older mover.
        if self.has_foreign_id()? { Ok(None) } else { self.xattrs.get(FileSystemId::XATTR) }
    }

    /// Makes both xattrs hold the id that [`Self::read`] returns, or else `id`. Returns whether it changed one.
    pub(crate) fn store(&self, id: FileSystemId) -> io::Result<bool> {
        let value = self.read()?.unwrap_or_else(|| id.to_string().into_bytes());

        // Of several movers, the one that creates the deciding xattr wins.
        let deciding_name = self.own_name().unwrap_or_else(|| FileSystemId::XATTR.to_owned());
        let mut has_changed = self.create_if_missing(&deciding_name, &value)?;
        let value = self.xattrs.get(&deciding_name)?.unwrap_or(value);

        if self.xattrs.get(FileSystemId::XATTR)?.is_some_and(|other| other != value) {
            self.xattrs.remove(FileSystemId::XATTR)?;
        }
        has_changed |= self.create_if_missing(FileSystemId::XATTR, &value)?;
        for name in self.foreign_names()? {
            self.xattrs.remove(&name)?;
        }
        Ok(has_changed)
    }

    pub(crate) fn has_foreign_id(&self) -> io::Result<bool> {
        Ok(!self.foreign_names()?.is_empty())
    }

    fn create_if_missing(&self, name: &str, value: &[u8]) -> io::Result<bool> {
        // Read first, because the client caches xattrs, and a failed creation would cost an RPC.
        if self.xattrs.get(name)?.is_some() {
            return Ok(false);
        }
        match self.xattrs.create(name, value) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
            result => result.map(|()| true),
        }
    }

    fn own_name(&self) -> Option<String> {
        self.birth.map(|birth| format!("{}.{birth}", FileSystemId::XATTR))
    }

    /// Returns the xattrs with another birth time. A client without birth times cannot tell which those are.
    fn foreign_names(&self) -> io::Result<Vec<String>> {
        let Some(own_name) = self.own_name() else { return Ok(Vec::new()) };
        let prefix = format!("{}.", FileSystemId::XATTR);
        let names = self.xattrs.names()?.into_iter().filter_map(|name| name.into_string().ok());
        Ok(names.filter(|name| name.starts_with(&prefix) && *name != own_name).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::collections::BTreeMap;
    use std::ffi::OsString;

    use super::*;

    #[derive(Clone, Default)]
    struct Model(RefCell<BTreeMap<String, Vec<u8>>>);

    impl Xattrs for Model {
        fn names(&self) -> io::Result<Vec<OsString>> {
            Ok(self.0.borrow().keys().map(OsString::from).collect())
        }

        fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
            Ok(self.0.borrow().get(name).cloned())
        }

        fn create(&self, name: &str, value: &[u8]) -> io::Result<()> {
            assert_eq!(self.0.borrow_mut().insert(name.to_owned(), value.to_vec()), None);
            Ok(())
        }

        fn remove(&self, name: &str) -> io::Result<()> {
            self.0.borrow_mut().remove(name);
            Ok(())
        }
    }

    fn root_with_id(birth: Option<u128>, id: u128) -> Root<Model> {
        let root = Root { xattrs: Model::default(), birth };
        assert!(root.store(FileSystemId(id)).unwrap());
        root
    }

    fn text(id: u128) -> Option<Vec<u8>> {
        Some(FileSystemId(id).to_string().into_bytes())
    }

    #[test]
    fn the_stored_sample_is_read_and_written() {
        let lines = include_str!("../../../tests/data/formats/file-system-id-1.txt").lines();
        let pairs =
            lines.filter_map(|line| line.split_once('=')).map(|(name, value)| (name.into(), value.into()));
        let root =
            Root { xattrs: Model(RefCell::new(pairs.collect())), birth: Some(1_700_000_000_000_000_000) };

        assert_eq!(root.read().unwrap(), text(0xa1b2));
        assert_eq!(root.xattrs.0, root_with_id(root.birth, 0xa1b2).xattrs.0);
    }

    #[test]
    fn a_copy_of_the_root_has_no_id_until_it_gets_its_own() {
        let copy = Root { birth: Some(2), ..root_with_id(Some(1), 7) };
        assert_eq!(copy.read().unwrap(), None);

        copy.store(FileSystemId(8)).unwrap();
        assert_eq!(copy.xattrs.0, root_with_id(Some(2), 8).xattrs.0);
    }

    #[test]
    fn the_id_of_an_older_mover_is_kept_and_gets_the_birth_time() {
        let root = Root { birth: Some(1), ..root_with_id(None, 7) };
        assert_eq!(root.read().unwrap(), text(7));

        root.store(FileSystemId(8)).unwrap();
        assert_eq!(root.xattrs.0, root_with_id(Some(1), 7).xattrs.0);
        assert!(!root.store(FileSystemId(8)).unwrap());
    }

    #[test]
    fn the_xattr_for_older_movers_is_repaired() {
        for replacement in [None, text(9)] {
            let root = root_with_id(Some(1), 7);
            root.xattrs.remove(FileSystemId::XATTR).unwrap();
            replacement.inspect(|value| root.xattrs.create(FileSystemId::XATTR, value).unwrap());
            assert_eq!(root.read().unwrap(), text(7));

            root.store(FileSystemId(8)).unwrap();
            assert_eq!(Root { birth: None, ..root }.read().unwrap(), text(7));
        }
    }
}
