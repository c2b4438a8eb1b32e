//! The tables and their version.

use coordinatool_policy_core::ports::Queue;

use crate::backend::{Connection, Dialects, Error, Result, Value};

const VERSION: i64 = 3;

/// The tables of version 1.
const CREATE: Dialects = Dialects {
    sqlite: "
        CREATE TABLE policy_index (version INTEGER NOT NULL, epoch INTEGER NOT NULL);
        CREATE TABLE entries (fid BLOB PRIMARY KEY, parent BLOB NOT NULL, data BLOB NOT NULL) WITHOUT ROWID;
        CREATE INDEX entries_by_parent ON entries (parent);
        CREATE TABLE deleted (fid BLOB PRIMARY KEY, path BLOB NOT NULL, state BLOB NOT NULL, data BLOB NOT NULL)
            WITHOUT ROWID;
        CREATE INDEX deleted_by_path ON deleted (path);
        CREATE TABLE batches (id INTEGER PRIMARY KEY AUTOINCREMENT, queue INTEGER NOT NULL,
            changes INTEGER NOT NULL, data BLOB NOT NULL);
        CREATE INDEX batches_by_queue ON batches (queue, id, changes);
        CREATE TABLE deferrals (rule BLOB, fid BLOB, data BLOB NOT NULL, PRIMARY KEY (rule, fid)) WITHOUT ROWID;
        CREATE TABLE documents (name TEXT PRIMARY KEY, body TEXT NOT NULL);",
    // A B-tree entry of PostgreSQL is limited to a third of a page, so only the start of a path is indexed.
    // `fillfactor` leaves free space in the pages of `entries`, so that most updates need not change the
    // indexes of that table.
    postgresql: "
        CREATE TABLE policy_index (version bigint NOT NULL, epoch bigint NOT NULL);
        CREATE TABLE entries (fid bytea PRIMARY KEY, parent bytea NOT NULL, data bytea NOT NULL)
            WITH (fillfactor = 90);
        CREATE INDEX entries_by_parent ON entries (parent, fid);
        CREATE TABLE deleted (fid bytea PRIMARY KEY, path bytea NOT NULL, state bytea NOT NULL,
            data bytea NOT NULL);
        CREATE INDEX deleted_by_path ON deleted (substr(path, 1, 2000));
        CREATE TABLE batches (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, queue bigint NOT NULL,
            changes bigint NOT NULL, data bytea NOT NULL);
        CREATE INDEX batches_by_queue ON batches (queue, id, changes);
        CREATE TABLE deferrals (rule bytea, fid bytea, data bytea NOT NULL, PRIMARY KEY (rule, fid));
        CREATE TABLE documents (name text PRIMARY KEY, body text NOT NULL);",
};

const UPGRADE_TO_2: Dialects = Dialects {
    sqlite: "
        CREATE TABLE former_names (fid BLOB, until BLOB, data BLOB NOT NULL, PRIMARY KEY (fid, until)) WITHOUT ROWID;
        UPDATE policy_index SET version = 2;",
    postgresql: "
        CREATE TABLE former_names (fid bytea, until bytea, data bytea NOT NULL, PRIMARY KEY (fid, until));
        UPDATE policy_index SET version = 2;",
};

/// Version 3 of the index has the same tables as version 2. The number changes because older engines cannot
/// decode the new rows.
const UPGRADE_TO_3: &str = "UPDATE policy_index SET version = 3";

/// The data of a deleted file starts with the FID of its directory, in at most 19 bytes. The database maintains this
/// index also for an older engine, so it needs no new version.
const INDEX_DELETED_BY_PARENT: &str =
    "CREATE INDEX IF NOT EXISTS deleted_by_parent ON deleted (substr(data, 1, 19), fid)";

const LIST_TABLES: Dialects = Dialects {
    sqlite: "SELECT name FROM sqlite_schema WHERE type = 'table'",
    postgresql: "SELECT tablename::text FROM pg_tables WHERE schemaname = current_schema()",
};

/// A value of the column `batches.queue`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QueueNumber(pub i64);

impl QueueNumber {
    /// The deleted files whose latest change is not yet in the journal.
    pub(crate) const JOURNAL: Self = Self(0);
}

impl From<Queue> for QueueNumber {
    fn from(queue: Queue) -> Self {
        Self(match queue {
            Queue::Changes => 1,
            Queue::Directories => 2,
            Queue::FailedChanges => 3,
            Queue::FailedDirectories => 4,
            Queue::PathSearches => 5,
            Queue::Catalog => 6,
        })
    }
}

/// Fails unless this program can read the index.
pub(crate) fn check(connection: &mut dyn Connection) -> Result {
    let mut tables = Vec::new();
    connection.query(connection.choose(LIST_TABLES), &[], &mut |columns| {
        tables.push(columns.text(0)?.to_owned());
        Ok(())
    })?;
    if !tables.iter().any(|table| table == "policy_index") {
        return Err(if tables.is_empty() { Error::Missing } else { Error::Foreign });
    }
    match version(connection)? {
        1..=VERSION => Ok(()),
        other => Err(Error::Version(other)),
    }
}

/// Fails while an older engine uses the index, because that engine could not read what a command of this
/// version writes.
pub(crate) fn check_upgraded(connection: &mut dyn Connection) -> Result {
    if version(connection)? < VERSION { Err(Error::NotUpgraded) } else { Ok(()) }
}

fn version(connection: &mut dyn Connection) -> Result<i64> {
    connection.integer("SELECT version FROM policy_index", &[])
}

/// Must run in a transaction.
pub(crate) fn create_or_upgrade(connection: &mut dyn Connection) -> Result {
    match check(connection) {
        Err(Error::Missing) => {
            connection.script(connection.choose(CREATE))?;
            connection.execute("INSERT INTO policy_index VALUES (1, 0)", &[])?;
        }
        result => result?,
    }
    connection.script(connection.choose(crate::notices::CREATE))?;
    connection.script(INDEX_DELETED_BY_PARENT)?;

    if version(connection)? == 1 {
        connection.script(connection.choose(UPGRADE_TO_2))?;
    }
    if version(connection)? == 2 {
        connection.script(UPGRADE_TO_3)?;
    }
    Ok(())
}

/// Identifies one activation of an engine. It is random, because a counter would repeat after a failover to a
/// replica that lags behind.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Epoch(i64);

impl Epoch {
    pub(crate) fn start(connection: &mut dyn Connection) -> Result<Self> {
        let epoch = coordinatool_system::random()?.cast_signed();
        connection.execute("UPDATE policy_index SET epoch = $1", &[Value::Integer(epoch)])?;
        Ok(Self(epoch))
    }

    /// In a transaction, this also keeps the next epoch from starting until the transaction ends.
    pub(crate) fn check(self, connection: &mut dyn Connection) -> Result {
        let sql = connection.choose(Dialects {
            sqlite: "SELECT epoch FROM policy_index",
            postgresql: "SELECT epoch FROM policy_index FOR SHARE",
        });
        if connection.integer(sql, &[])? == self.0 { Ok(()) } else { Err(Error::Superseded) }
    }
}
