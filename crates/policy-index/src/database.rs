//! The handle through which all threads of a process use the index.

use std::sync::Arc;

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::config::IndexLocation;
use coordinatool_policy_core::deleted::{CopyState, Deleted};
use coordinatool_policy_core::file::Row;
use coordinatool_policy_core::ports::{
    self, Batch, BatchId, Deferral, FormerName, Index, Queue, QueueSize, Transaction,
};
use coordinatool_policy_core::purge::Notice;
use parking_lot::FairMutex;

use crate::backend::{Backend, Connection, Error, Result};
use crate::pool::Pool;
use crate::schema::{self, Epoch};
use crate::sqlite::Sqlite;
use crate::{notices, read, write};

/// An open index. Clones share their connections, and a call after an error reconnects if necessary.
///
/// Do not use or drop it on a thread of an async runtime: the PostgreSQL client has a runtime of its own.
#[derive(Clone)]
pub struct Database(Arc<Shared>);

struct Shared {
    readers: Pool,
    /// Threads write in the order of arrival, so that a busy indexer cannot starve the changelog readers.
    writer: FairMutex<Option<Box<dyn Connection>>>,
    /// Identifies this activation of the engine. `None` if a command, and not the engine, has opened the
    /// index.
    epoch: Option<Epoch>,
    /// Dropped last, because it can hold the engine's lock.
    backend: Box<dyn Backend>,
}

impl Database {
    /// Opens or creates the index as the active engine, until the last clone is dropped. Returns `None` at
    /// once if another engine is active.
    pub fn activate(location: &IndexLocation) -> ports::Result<Option<Self>> {
        let backend = backend_at(location)?;
        let activation = backend.connect_as_engine().and_then(|mut writer| {
            writer.begin()?;
            schema::create_or_upgrade(&mut *writer)?;
            let epoch = Epoch::start(&mut *writer)?;
            writer.script("COMMIT")?;
            Ok((writer, epoch))
        });
        match activation {
            Ok((writer, epoch)) => Ok(Some(Self::new(backend, Some(writer), Some(epoch)))),
            Err(Error::Locked) => Ok(None),
            Err(error) => Err(describe("open", &*backend, error)),
        }
    }

    /// Opens an existing index for a command, whether or not an engine is active. [`Index::commit`] will
    /// fail.
    pub fn open(location: &IndexLocation) -> ports::Result<Self> {
        let database = Self::new(backend_at(location)?, None, None);
        database.read(schema::check)?;
        Ok(database)
    }

    fn new(backend: Box<dyn Backend>, writer: Option<Box<dyn Connection>>, epoch: Option<Epoch>) -> Self {
        Self(Arc::new(Shared { readers: Pool::default(), writer: FairMutex::new(writer), epoch, backend }))
    }

    /// Returns the size of the tables and their indexes, without the write-ahead log.
    pub fn size_bytes(&self) -> ports::Result<u64> {
        self.read(read::size_bytes)
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&mut dyn Connection) -> Result<T>) -> ports::Result<T> {
        let backend = &*self.0.backend;
        self.0.readers.with(backend, read).map_err(|error| describe("read", backend, error))
    }

    /// Runs `write` in a transaction.
    pub(crate) fn write<T>(&self, write: impl FnOnce(&mut dyn Connection) -> Result<T>) -> ports::Result<T> {
        self.0.write(write).map_err(|error| describe("write to", &*self.0.backend, error))
    }
}

impl Shared {
    fn write<T>(&self, write: impl FnOnce(&mut dyn Connection) -> Result<T>) -> Result<T> {
        let mut slot = self.writer.lock();
        let mut writer = slot.take().map_or_else(|| self.connect_writer(), Ok)?;
        let result = writer.begin().and_then(|()| {
            match self.epoch {
                Some(epoch) => epoch.check(&mut *writer)?,
                None => schema::check_upgraded(&mut *writer)?,
            }
            let value = write(&mut *writer)?;
            writer.script("COMMIT")?;
            Ok(value)
        });
        // A working connection is kept after an error, because closing it would release PostgreSQL's lock.
        if result.is_ok() || writer.script("ROLLBACK").is_ok() {
            *slot = Some(writer);
        }
        result
    }

    fn connect_writer(&self) -> Result<Box<dyn Connection>> {
        let mut connection = self.backend.connect()?;
        let Some(epoch) = self.epoch else { return Ok(connection) };
        // A superseded engine must not take the lock away from its successor.
        epoch.check(&mut *connection)?;
        self.backend.connect_as_engine()
    }
}

fn backend_at(location: &IndexLocation) -> ports::Result<Box<dyn Backend>> {
    match location {
        IndexLocation::Sqlite(path) => Ok(Box::new(Sqlite::new(path.clone()))),
        #[cfg(feature = "postgresql")]
        IndexLocation::Postgres { url_file } => match crate::postgresql::Server::from_file(url_file) {
            Ok(server) => Ok(Box::new(server)),
            Err(error) => Err(ports::Error::Index(format!("cannot open the index: {error}"))),
        },
        #[cfg(not(feature = "postgresql"))]
        IndexLocation::Postgres { .. } => Err(ports::Error::Index(
            "cannot open the index: this program was built without the feature `postgresql`".to_owned(),
        )),
    }
}

fn describe(operation: &str, backend: &dyn Backend, error: Error) -> ports::Error {
    match error {
        Error::Superseded => ports::Error::Superseded,
        _ => ports::Error::Index(format!("cannot {operation} the index {backend}: {error}")),
    }
}

impl std::fmt::Debug for Database {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Database({})", self.0.backend)
    }
}

impl Database {
    /// Calls `visit` with the record of each file that was deleted from a directory, whatever path that had then.
    pub fn for_each_deleted_in(&self, parent: Fid, mut visit: impl FnMut(Deleted)) -> ports::Result<()> {
        let mut after = None;
        loop {
            let page = self.read(|connection| read::deleted_in(connection, parent, after.as_ref()))?;
            let Some((last, _)) = page.last() else { return Ok(()) };
            after = Some(last.clone());
            page.into_iter().for_each(|(_, file)| visit(file));
        }
    }
}

impl Index for Database {
    fn commit(&self, transaction: &Transaction) -> ports::Result<()> {
        if self.0.epoch.is_none() {
            return Err(describe("write to", &*self.0.backend, Error::NotActive));
        }
        self.write(|connection| write::apply(connection, transaction))
    }

    fn rows(&self, fids: &[Fid]) -> ports::Result<Vec<Option<Row>>> {
        self.read(|connection| read::rows(connection, fids))
    }

    fn rows_after(&self, after: Fid, page: &mut Vec<Row>) -> ports::Result<()> {
        self.read(|connection| read::rows_after(connection, after, page))
    }

    fn children_after(&self, parent: Fid, after: Fid, page: &mut Vec<Row>) -> ports::Result<()> {
        self.read(|connection| read::children_after(connection, parent, after, page))
    }

    fn deleted(&self, fids: &[Fid]) -> ports::Result<Vec<Option<Deleted>>> {
        self.read(|connection| read::deleted(connection, fids))
    }

    fn deleted_after(&self, after: Fid) -> ports::Result<Vec<Deleted>> {
        self.read(|connection| read::deleted_after(connection, after))
    }

    fn deleted_below(&self, path: &[u8], after: Option<&Deleted>) -> ports::Result<Vec<Deleted>> {
        self.read(|connection| read::deleted_below(connection, path, after))
    }

    fn swap_copy_state(&self, fid: Fid, expected: CopyState, new: Option<CopyState>) -> ports::Result<bool> {
        self.write(|connection| write::swap_copy_state(connection, fid, expected, new))
    }

    fn add_undeleted(&self, row: &Row) -> ports::Result<()> {
        self.write(|connection| write::add_undeleted(connection, row))
    }

    fn former_names(&self, fids: &[Fid]) -> ports::Result<Vec<FormerName>> {
        self.read(|connection| read::former_names(connection, fids))
    }

    fn peek_after(&self, queue: Queue, after: BatchId, min_changes: usize) -> ports::Result<Vec<Batch>> {
        self.read(|connection| read::peek(connection, queue.into(), after, min_changes))
    }

    fn queue_size(&self, queue: Queue) -> ports::Result<QueueSize> {
        self.read(|connection| read::queue_size(connection, queue.into()))
    }

    fn deferrals(&self, rule: &str, after: Fid, last: Fid) -> ports::Result<Vec<Deferral>> {
        self.read(|connection| read::deferrals(connection, rule, after, last))
    }

    fn notices(&self, fids: &[Fid]) -> ports::Result<Vec<Option<Notice>>> {
        self.read(|connection| {
            if self.0.epoch.is_none() && !notices::has_table(connection)? {
                return Ok(vec![None; fids.len()]);
            }
            notices::of_files(connection, fids)
        })
    }

    fn notices_after(&self, owner: Option<u32>, after: Fid) -> ports::Result<Vec<Notice>> {
        self.read(|connection| {
            if self.0.epoch.is_none() && !notices::has_table(connection)? {
                return Ok(Vec::new());
            }
            notices::after(connection, owner, after)
        })
    }

    fn document(&self, key: &str) -> ports::Result<Option<String>> {
        self.read(|connection| read::document(connection, key))
    }
}
