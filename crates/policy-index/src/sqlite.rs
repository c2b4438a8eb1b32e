//! The index in a local SQLite file with a write-ahead log (WAL).

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use rusqlite::types::Assign;
use rusqlite::{ErrorCode, OpenFlags, ToSql, params_from_iter};
use rustix::fs::{FlockOperation, flock};

use crate::backend::{Backend, Columns, Connection, Dialects, EncodedRow, Error, Result, Sink, Value};

/// The writer's cache holds all pages that a batch of scattered updates changes.
const WRITER_CACHE_KIB: i64 = 64 << 10;
/// SQLite empties a reader's cache after each commit, so a larger one would not help.
const READER_CACHE_KIB: i64 = 512;
/// The size at which the WAL is copied into the database and starts again.
const WAL_BYTES: u64 = 64 << 20;
/// How long a checkpoint waits for readers. Only a backup or a suspended command reads for longer.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for the transaction of another process.
const BUSY_TIMEOUT: Duration = Duration::from_secs(60);
/// SQLite's own handler backs off to 100 ms, and would miss the short pauses between a busy engine's commits.
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// `LL_SUPER_MAGIC` and `NFS_SUPER_MAGIC`. A WAL needs memory that all users of the database share.
const NETWORK_FILE_SYSTEMS: [rustix::fs::FsWord; 2] = [0x0bd0_0bd0, rustix::fs::NFS_SUPER_MAGIC];

pub(crate) struct Sqlite {
    path: PathBuf,
    engine_lock: OnceLock<File>,
}

impl Sqlite {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self { path, engine_lock: OnceLock::new() }
    }

    fn path_with_suffix(&self, suffix: &str) -> PathBuf {
        let mut path = self.path.clone();
        path.as_mut_os_string().push(suffix);
        path
    }

    fn lock_and_create(&self) -> Result<File> {
        let directory = self.path.parent().unwrap_or(Path::new("/"));
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        if NETWORK_FILE_SYSTEMS.contains(&rustix::fs::statfs(directory).map_err(io::Error::from)?.f_type) {
            return Err(Error::Database("SQLite needs a local file system; change `state_dir`".to_owned()));
        }
        let mut options = File::options();
        let lock = options.write(true).create(true).mode(0o600).open(self.path_with_suffix("-lock"))?;
        match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Err(rustix::io::Errno::WOULDBLOCK) => return Err(Error::Locked),
            result => result.map_err(io::Error::from)?,
        }
        // SQLite gives its other files the mode of this one. An existing file must not be opened here,
        // because closing it would release the POSIX locks of this process.
        match options.create_new(true).open(&self.path) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error.into()),
            _ => Ok(lock),
        }
    }

    fn open(&self, cache_kib: i64) -> Result<Box<dyn Connection>> {
        // SQLite's own error does not give the cause.
        match rustix::fs::access(&self.path, rustix::fs::Access::READ_OK) {
            Err(rustix::io::Errno::NOENT) => return Err(Error::Missing),
            result => result.map_err(io::Error::from)?,
        }
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let mut inner = rusqlite::Connection::open_with_flags(&self.path, flags)?;
        inner.busy_handler(Some(wait_while_busy))?;
        inner.set_prepared_statement_cache_capacity(32);
        inner.execute_batch(&format!(
            "PRAGMA synchronous = FULL; PRAGMA temp_store = MEMORY; PRAGMA cache_size = -{cache_kib};
             PRAGMA wal_autocheckpoint = 0; PRAGMA journal_size_limit = {WAL_BYTES};"
        ))?;
        // SQLite puts the WAL beside the target of a symbolic link.
        let wal =
            inner.path().map_or_else(|| self.path_with_suffix("-wal"), |path| format!("{path}-wal").into());
        Ok(Box::new(SqliteConnection { inner, wal, checkpoint_above_bytes: WAL_BYTES }))
    }
}

fn wait_while_busy(attempts: i32) -> bool {
    std::thread::sleep(BUSY_POLL_INTERVAL);
    BUSY_POLL_INTERVAL * attempts.unsigned_abs() < BUSY_TIMEOUT
}

impl std::fmt::Display for Sqlite {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.path.display().fmt(formatter)
    }
}

impl Backend for Sqlite {
    fn connect(&self) -> Result<Box<dyn Connection>> {
        self.open(READER_CACHE_KIB)
    }

    fn connect_as_engine(&self) -> Result<Box<dyn Connection>> {
        if self.engine_lock.get().is_none() {
            let lock = self.lock_and_create()?;
            self.engine_lock.get_or_init(|| lock);
        }
        let mut connection = self.open(WRITER_CACHE_KIB)?;
        connection.script("PRAGMA journal_mode = WAL")?;
        Ok(connection)
    }
}

struct SqliteConnection {
    inner: rusqlite::Connection,
    wal: PathBuf,
    checkpoint_above_bytes: u64,
}

impl SqliteConnection {
    /// SQLite's automatic checkpoints do not wait for readers, so the WAL would grow for as long as reads
    /// overlap (sqlite.org/wal.html, "checkpoint starvation").
    fn checkpoint_if_due(&mut self) -> Result {
        let wal_bytes = fs::metadata(&self.wal).map_or(0, |metadata| metadata.len());
        if wal_bytes <= self.checkpoint_above_bytes {
            return Ok(());
        }
        self.inner.busy_timeout(CHECKPOINT_TIMEOUT)?;
        let blocked = self.integer("PRAGMA wal_checkpoint(RESTART)", &[]);
        self.inner.busy_handler(Some(wait_while_busy))?;
        self.checkpoint_above_bytes = if blocked? == 0 { WAL_BYTES } else { wal_bytes + WAL_BYTES };
        Ok(())
    }
}

impl Connection for SqliteConnection {
    fn choose(&self, sql: Dialects) -> &'static str {
        sql.sqlite
    }

    fn script(&mut self, sql: &str) -> Result {
        Ok(self.inner.execute_batch(sql)?)
    }

    fn execute(&mut self, sql: &'static str, parameters: &[Value<'_>]) -> Result<u64> {
        Ok(self.inner.prepare_cached(sql)?.execute(params_from_iter(parameters))? as u64)
    }

    fn query(&mut self, sql: &'static str, parameters: &[Value<'_>], sink: Sink<'_>) -> Result {
        drain(self.inner.prepare_cached(sql)?.query(params_from_iter(parameters))?, sink)
    }

    fn bulk(&mut self, sql: Dialects, parameters: &[Vec<u8>], sink: Sink<'_>) -> Result {
        // Outside a transaction, each execution would take and release the file locks.
        let needs_transaction = parameters.len() > 1 && self.inner.is_autocommit();
        let transaction = if needs_transaction { Some(self.inner.unchecked_transaction()?) } else { None };
        let mut statement = self.inner.prepare_cached(sql.sqlite)?;
        for set in parameters.chunks(statement.parameter_count()) {
            drain(statement.query(params_from_iter(set))?, sink)?;
        }
        Ok(transaction.map_or(Ok(()), rusqlite::Transaction::commit)?)
    }

    fn put_rows(&mut self, rows: &[EncodedRow]) -> Result {
        // Do not assign an unchanged `parent`. SQLite would rewrite the entry in the SQL index on that
        // column, which would double the pages that an update writes. `OR FAIL` spares SQLite a journal for
        // undoing each single statement.
        let mut put = self.inner.prepare_cached(
            "INSERT OR FAIL INTO entries VALUES ($1, $2, $3)
             ON CONFLICT (fid) DO UPDATE SET data = excluded.data WHERE parent = excluded.parent",
        )?;
        let mut put_moved = self.inner.prepare_cached("REPLACE INTO entries VALUES ($1, $2, $3)")?;
        for row in rows {
            if put.execute(params_from_iter(row))? == 0 {
                put_moved.execute(params_from_iter(row))?;
            }
        }
        Ok(())
    }

    fn begin(&mut self) -> Result {
        self.checkpoint_if_due()?;
        self.script("BEGIN IMMEDIATE")
    }
}

fn drain(mut rows: rusqlite::Rows<'_>, sink: Sink<'_>) -> Result {
    while let Some(row) = rows.next()? {
        sink(row)?;
    }
    Ok(())
}

impl ToSql for Value<'_> {
    fn to_sql(&self, parameter: Assign<'_>) -> rusqlite::Result<()> {
        match *self {
            Self::Integer(number) => parameter.assign_int(number),
            Self::Bytes(bytes) => parameter.assign_transient_blob(bytes),
            Self::Text(text) => parameter.assign_transient_text(text),
        }
    }
}

impl Columns for rusqlite::Row<'_> {
    fn integer(&self, column: usize) -> Result<i64> {
        self.get_ref(column)?.as_i64().map_err(|_| Error::Damaged)
    }

    fn bytes(&self, column: usize) -> Result<&[u8]> {
        self.get_ref(column)?.as_blob().map_err(|_| Error::Damaged)
    }

    fn text(&self, column: usize) -> Result<&str> {
        self.get_ref(column)?.as_str().map_err(|_| Error::Damaged)
    }
}

impl From<rusqlite::Error> for Error {
    fn from(error: rusqlite::Error) -> Self {
        match error.sqlite_error_code() {
            Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => Self::Damaged,
            _ => Self::Database(error.to_string()),
        }
    }
}
