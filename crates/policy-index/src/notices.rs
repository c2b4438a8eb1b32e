//! The table of the notices of purge rules.
//!
//! Adding this table did not change the version of the index, because an older engine can ignore it. Each
//! value starts with the version of its own format.

use coordinatool_policy_api::time::{Timestamp, Uptime};
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::ports::Transaction;
use coordinatool_policy_core::purge::{Notice, Publication};

use crate::backend::Value::Bytes;
use crate::backend::{Columns, Connection, Dialects, Error, Result};
use crate::encoding::Stored;
use crate::read::{collect, look_up};
use crate::write::{execute_all, last_per_key};

const FORMAT: u64 = 1;

pub(crate) const CREATE: Dialects = Dialects {
    sqlite: "
        CREATE TABLE IF NOT EXISTS notices (fid BLOB PRIMARY KEY, rule BLOB NOT NULL, owner BLOB NOT NULL,
            data BLOB NOT NULL) WITHOUT ROWID;
        CREATE INDEX IF NOT EXISTS notices_by_owner ON notices (owner, fid);",
    postgresql: "
        CREATE TABLE IF NOT EXISTS notices (fid bytea PRIMARY KEY, rule bytea NOT NULL, owner bytea NOT NULL,
            data bytea NOT NULL);
        CREATE INDEX IF NOT EXISTS notices_by_owner ON notices (owner, fid);",
};

/// Returns whether the table exists. It is missing if only an older engine has run on this index.
pub(crate) fn has_table(connection: &mut dyn Connection) -> Result<bool> {
    let sql = connection.choose(Dialects {
        sqlite: "SELECT count(*) FROM sqlite_schema WHERE name = 'notices'",
        postgresql: "SELECT count(*) FROM pg_tables
            WHERE schemaname = current_schema() AND tablename = 'notices'",
    });
    Ok(connection.integer(sql, &[])? > 0)
}

pub(crate) fn of_files(connection: &mut dyn Connection, fids: &[Fid]) -> Result<Vec<Option<Notice>>> {
    let sql = Dialects {
        sqlite: "SELECT fid, rule, owner, data FROM notices WHERE fid = $1",
        postgresql: "SELECT fid, rule, owner, data FROM notices WHERE fid = ANY($1)",
    };
    look_up(connection, sql, fids, decode)
}

pub(crate) fn after(connection: &mut dyn Connection, owner: Option<u32>, after: Fid) -> Result<Vec<Notice>> {
    let after = after.encode();
    let Some(owner) = owner else {
        let sql = "SELECT fid, rule, owner, data FROM notices WHERE fid > $1 ORDER BY fid LIMIT 1024";
        return collect(connection, sql, &[Bytes(&after)], decode);
    };
    let sql =
        "SELECT fid, rule, owner, data FROM notices WHERE owner = $1 AND fid > $2 ORDER BY fid LIMIT 1024";
    collect(connection, sql, &[Bytes(&owner.encode()), Bytes(&after)], decode)
}

pub(crate) fn change(connection: &mut dyn Connection, transaction: &Transaction) -> Result {
    for rule in &transaction.clear_notices {
        connection.execute("DELETE FROM notices WHERE rule = $1", &[Bytes(rule.as_bytes())])?;
    }

    let sql = Dialects {
        sqlite: "DELETE FROM notices WHERE rule = $1 AND fid = $2",
        postgresql: "DELETE FROM notices
            WHERE (rule, fid) IN (SELECT * FROM unnest($1::bytea[], $2::bytea[]))",
    };
    let keys = transaction.drop_notices.iter().map(|(rule, fid)| [rule.as_bytes().to_vec(), fid.encode()]);
    execute_all(connection, sql, keys)?;

    let sql = Dialects {
        sqlite: "INSERT OR REPLACE INTO notices VALUES ($1, $2, $3, $4)",
        postgresql: "INSERT INTO notices
            SELECT * FROM unnest($1::bytea[], $2::bytea[], $3::bytea[], $4::bytea[])
            ON CONFLICT (fid) DO UPDATE
            SET rule = excluded.rule, owner = excluded.owner, data = excluded.data",
    };
    let notices = last_per_key(&transaction.put_notices, |notice| notice.fid);
    execute_all(connection, sql, notices.into_iter().map(encode))
}

fn encode(notice: &Notice) -> [Vec<u8>; 4] {
    let mut data = FORMAT.encode();
    notice.size.write(&mut data);
    notice.last_use.write(&mut data);
    if let Some(Publication { due, end }) = notice.publication {
        due.write(&mut data);
        end.0.write(&mut data);
    }
    [notice.fid.encode(), notice.rule.as_bytes().to_vec(), notice.owner.encode(), data]
}

fn decode(columns: &dyn Columns) -> Result<Notice> {
    let mut notice = Notice::default();
    notice.fid.decode(columns.bytes(0)?)?;
    notice.rule = String::from_utf8(columns.bytes(1)?.to_vec()).map_err(|_| Error::Damaged)?;
    notice.owner.decode(columns.bytes(2)?)?;

    let mut data = columns.bytes(3)?;
    let mut format = 0_u64;
    format.read(&mut data)?;
    if format != FORMAT {
        return Err(Error::Version(format.cast_signed()));
    }
    notice.size.read(&mut data)?;
    notice.last_use.read(&mut data)?;

    if !data.is_empty() {
        let mut publication = Publication { due: Timestamp(0), end: Uptime(0) };
        publication.due.read(&mut data)?;
        publication.end.0.decode(data)?;
        notice.publication = Some(publication);
    }
    Ok(notice)
}
