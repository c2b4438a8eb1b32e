//! The statements that change the index. The caller provides the transaction.

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::deleted::{CopyState, Deleted};
use coordinatool_policy_core::file::Row;
use coordinatool_policy_core::ports::{Change, Position, Queue, Transaction};

use crate::backend::Value::{Bytes, Integer, Text};
use crate::backend::{Connection, Dialects, Result};
use crate::encoding::{self, Stored};
use crate::schema::QueueNumber;

pub(crate) fn apply(connection: &mut dyn Connection, transaction: &Transaction) -> Result {
    change_rows(connection, transaction)?;
    change_deleted(connection, transaction)?;
    change_former_names(connection, transaction)?;
    for batch in &transaction.pop {
        connection.execute("DELETE FROM batches WHERE id = $1", &[Integer(batch.0)])?;
    }
    for (queue, changes) in &transaction.push {
        push(connection, (*queue).into(), changes)?;
    }
    change_deferrals(connection, transaction)?;
    crate::notices::change(connection, transaction)?;
    for (key, text) in &transaction.put_documents {
        let sql =
            "INSERT INTO documents VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET body = excluded.body";
        connection.execute(sql, &[Text(key), Text(text)])?;
    }
    Ok(())
}

pub(crate) fn swap_copy_state(
    connection: &mut dyn Connection,
    fid: Fid,
    expected: CopyState,
    new: Option<CopyState>,
) -> Result<bool> {
    let key = fid.encode();
    let expected = expected.encode();
    let changed = match new {
        Some(new) => {
            let sql = "UPDATE deleted SET state = $1 WHERE fid = $2 AND state = $3";
            connection.execute(sql, &[Bytes(&new.encode()), Bytes(&key), Bytes(&expected)])?
        }
        None => connection
            .execute("DELETE FROM deleted WHERE fid = $1 AND state = $2", &[Bytes(&key), Bytes(&expected)])?,
    };
    if changed > 0 {
        push(connection, QueueNumber::JOURNAL, &[Change::ReadAgain(fid)])?;
    }
    Ok(changed > 0)
}

pub(crate) fn add_undeleted(connection: &mut dyn Connection, row: &Row) -> Result {
    connection.put_rows(&[[row.entry.fid.encode(), row.entry.parent.encode(), row.encode()]])?;
    push(connection, Queue::Changes.into(), &[Change::ReadAgain(row.entry.fid)])
}

/// Replaces or deletes records with those from the journal, without queueing them for the journal again.
pub(crate) fn recover_deleted(connection: &mut dyn Connection, records: &[(Fid, Option<Deleted>)]) -> Result {
    let sql = Dialects {
        sqlite: "DELETE FROM deleted WHERE fid = $1",
        postgresql: "DELETE FROM deleted WHERE fid = ANY($1)",
    };
    let records = last_per_key(records, |(fid, _)| *fid);
    execute_all(connection, sql, records.iter().map(|(fid, _)| [fid.encode()]))?;
    add_deleted(connection, records.iter().filter_map(|(_, file)| file.as_ref()))
}

fn change_rows(connection: &mut dyn Connection, transaction: &Transaction) -> Result {
    let rows = last_per_key(&transaction.put_rows, |row| row.entry.fid).into_iter();
    let rows: Vec<_> =
        rows.map(|row| [row.entry.fid.encode(), row.entry.parent.encode(), row.encode()]).collect();
    connection.put_rows(&rows)?;
    let sql = Dialects {
        sqlite: "DELETE FROM entries WHERE fid = $1",
        postgresql: "DELETE FROM entries WHERE fid = ANY($1)",
    };
    execute_all(connection, sql, transaction.drop_rows.iter().map(|fid| [fid.encode()]))
}

/// Adds, updates and expires the records of deleted files, in this order, and queues them for the journal. An
/// addition is ignored if the FID already has a record.
fn change_deleted(connection: &mut dyn Connection, transaction: &Transaction) -> Result {
    add_deleted(connection, transaction.add_deleted.iter())?;

    // An update leaves the copy state alone, because an undelete or a remove rule may have changed it
    // meanwhile.
    let sql = Dialects {
        sqlite: "UPDATE deleted SET path = $1, data = $2 WHERE fid = $3",
        postgresql: "UPDATE deleted SET path = changed.path, data = changed.data
            FROM unnest($1::bytea[], $2::bytea[], $3::bytea[]) AS changed (path, data, fid)
            WHERE deleted.fid = changed.fid",
    };
    let updated = last_per_key(&transaction.update_deleted, |file| file.fid).into_iter();
    let columns = updated.map(encoding::encode_deleted).map(|[fid, path, _state, data]| [path, data, fid]);
    execute_all(connection, sql, columns)?;

    // Only the record of a file without a copy may expire. Otherwise nothing would ever remove or undelete
    // that copy.
    let sql = Dialects {
        sqlite: "DELETE FROM deleted WHERE fid = $1 AND state = $2",
        postgresql: "DELETE FROM deleted WHERE fid = ANY($1) AND state = ANY($2)",
    };
    let expired = transaction.expire_deleted.iter().copied();
    execute_all(connection, sql, expired.clone().map(|fid| [fid.encode(), CopyState::Absent.encode()]))?;

    // The journal is a second copy of these records in a file. Queue their FIDs for the journal in the same
    // transaction, so that the journal misses no record after a crash.
    let written = transaction.add_deleted.iter().chain(&transaction.update_deleted).map(|file| file.fid);
    let changes: Vec<_> = written.chain(expired).map(Change::ReadAgain).collect();
    changes
        .chunks(Queue::Changes.batch_len())
        .try_for_each(|batch| push(connection, QueueNumber::JOURNAL, batch))
}

fn add_deleted<'a>(connection: &mut dyn Connection, files: impl Iterator<Item = &'a Deleted>) -> Result {
    let sql = Dialects {
        sqlite: "INSERT OR IGNORE INTO deleted VALUES ($1, $2, $3, $4)",
        postgresql:
            "INSERT INTO deleted SELECT * FROM unnest($1::bytea[], $2::bytea[], $3::bytea[], $4::bytea[])
            ON CONFLICT DO NOTHING",
    };
    execute_all(connection, sql, files.map(encoding::encode_deleted))
}

fn change_former_names(connection: &mut dyn Connection, transaction: &Transaction) -> Result {
    let sql = Dialects {
        sqlite: "INSERT OR IGNORE INTO former_names VALUES ($1, $2, $3)",
        postgresql: "INSERT INTO former_names SELECT * FROM unnest($1::bytea[], $2::bytea[], $3::bytea[])
            ON CONFLICT DO NOTHING",
    };
    execute_all(connection, sql, transaction.add_former_names.iter().map(encoding::encode_former_name))?;

    if let Some(time) = transaction.forget_names_before {
        let first_kept = encoding::position_column(Position { index: 0, time });
        connection.execute("DELETE FROM former_names WHERE until < $1", &[Bytes(&first_kept)])?;
    }
    Ok(())
}

fn change_deferrals(connection: &mut dyn Connection, transaction: &Transaction) -> Result {
    for rule in &transaction.clear_deferrals {
        connection.execute("DELETE FROM deferrals WHERE rule = $1", &[Bytes(rule.as_bytes())])?;
    }
    let sql = Dialects {
        sqlite: "DELETE FROM deferrals WHERE rule = $1 AND fid = $2",
        postgresql: "DELETE FROM deferrals WHERE (rule, fid) IN (SELECT * FROM unnest($1::bytea[], $2::bytea[]))",
    };
    let keys = transaction.drop_deferrals.iter().map(|(rule, fid)| [rule.as_bytes().to_vec(), fid.encode()]);
    execute_all(connection, sql, keys)?;
    let sql = Dialects {
        sqlite: "INSERT OR REPLACE INTO deferrals VALUES ($1, $2, $3)",
        postgresql: "INSERT INTO deferrals SELECT * FROM unnest($1::bytea[], $2::bytea[], $3::bytea[])
            ON CONFLICT (rule, fid) DO UPDATE SET data = excluded.data",
    };
    let deferrals = last_per_key(&transaction.put_deferrals, |(rule, deferral)| (rule, deferral.fid))
        .into_iter()
        .map(|(rule, deferral)| [rule.as_bytes().to_vec(), deferral.fid.encode(), deferral.encode()]);
    execute_all(connection, sql, deferrals)
}

fn push(connection: &mut dyn Connection, queue: QueueNumber, changes: &[Change]) -> Result {
    let data = encoding::encode_changes(changes);
    let parameters = [Integer(queue.0), Integer(changes.len() as i64), Bytes(&data)];
    connection.execute("INSERT INTO batches (queue, changes, data) VALUES ($1, $2, $3)", &parameters)?;
    Ok(())
}

pub(crate) fn execute_all<const N: usize>(
    connection: &mut dyn Connection,
    sql: Dialects,
    parameters: impl Iterator<Item = [Vec<u8>; N]>,
) -> Result {
    connection.bulk(sql, &parameters.flatten().collect::<Vec<_>>(), &mut |_| Ok(()))
}

/// Returns the last item of each key, in key order. Sorted writes visit each page of the database once, and
/// PostgreSQL rejects a statement that changes a row twice.
pub(crate) fn last_per_key<'a, T, K: Ord>(items: &'a [T], key: impl Fn(&'a T) -> K) -> Vec<&'a T> {
    let mut sorted: Vec<_> = items.iter().rev().collect();
    sorted.sort_by_key(|item| key(item));
    sorted.dedup_by_key(|item| key(item));
    sorted
}
