//! The queries that read the index. [`coordinatool_policy_core::ports::Index`] describes their results.
//!
//! A page has 1024 rows, so that it still is in the processor's cache when the caller examines it. The number
//! is a literal in the queries, because SQLite compiles a statement again when the parameter of a `LIMIT` is
//! bound.

use std::ops::Range;

use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::deleted::Deleted;
use coordinatool_policy_core::file::Row;
use coordinatool_policy_core::ports::{Batch, BatchId, Deferral, FormerName, QueueSize};

use crate::backend::Value::{self, Bytes, Integer, Text};
use crate::backend::{Columns, Connection, Dialects, Result};
use crate::encoding::{self, Stored, path_column};
use crate::schema::QueueNumber;

pub(crate) fn rows(connection: &mut dyn Connection, fids: &[Fid]) -> Result<Vec<Option<Row>>> {
    let sql = Dialects {
        sqlite: "SELECT fid, parent, data FROM entries WHERE fid = $1",
        postgresql: "SELECT fid, parent, data FROM entries WHERE fid = ANY($1)",
    };
    look_up(connection, sql, fids, |columns| {
        let mut row = Row::default();
        decode_row(columns, &mut row)?;
        Ok(row)
    })
}

pub(crate) fn rows_after(connection: &mut dyn Connection, after: Fid, page: &mut Vec<Row>) -> Result {
    let sql = "SELECT fid, parent, data FROM entries WHERE fid > $1 ORDER BY fid LIMIT 1024";
    fill_page(connection, sql, &[Bytes(&after.encode())], page)
}

pub(crate) fn children_after(
    connection: &mut dyn Connection,
    parent: Fid,
    after: Fid,
    page: &mut Vec<Row>,
) -> Result {
    let sql = "SELECT fid, parent, data FROM entries WHERE parent = $1 AND fid > $2 ORDER BY fid LIMIT 1024";
    fill_page(connection, sql, &[Bytes(&parent.encode()), Bytes(&after.encode())], page)
}

pub(crate) fn deleted(connection: &mut dyn Connection, fids: &[Fid]) -> Result<Vec<Option<Deleted>>> {
    let sql = Dialects {
        sqlite: "SELECT fid, path, state, data FROM deleted WHERE fid = $1",
        postgresql: "SELECT fid, path, state, data FROM deleted WHERE fid = ANY($1)",
    };
    look_up(connection, sql, fids, decode_deleted)
}

pub(crate) fn deleted_after(connection: &mut dyn Connection, after: Fid) -> Result<Vec<Deleted>> {
    let sql = "SELECT fid, path, state, data FROM deleted WHERE fid > $1 ORDER BY fid LIMIT 1024";
    collect(connection, sql, &[Bytes(&after.encode())], decode_deleted)
}

/// A position in the index `deleted_by_parent`.
pub(crate) type ParentKey = (Vec<u8>, Fid);

/// Returns the next page of the records of the files that were deleted from a directory.
pub(crate) fn deleted_in(
    connection: &mut dyn Connection,
    parent: Fid,
    after: Option<&ParentKey>,
) -> Result<Vec<(ParentKey, Deleted)>> {
    let sql = "SELECT fid, path, state, data, substr(data, 1, 19) FROM deleted
        WHERE substr(data, 1, 19) BETWEEN $1 AND $2 AND (substr(data, 1, 19), fid) > ($1, $3)
        ORDER BY substr(data, 1, 19), fid LIMIT 1024";

    // No encoded FID is the start of another.
    let (start, after_fid) = after.cloned().unwrap_or_else(|| (parent.encode(), Fid::default()));
    let end = [parent.encode(), vec![u8::MAX; 19]].concat();
    collect(connection, sql, &[Bytes(&start), Bytes(&end), Bytes(&after_fid.encode())], |columns| {
        let file = decode_deleted(columns)?;
        Ok(((columns.bytes(4)?.to_vec(), file.fid), file))
    })
}

/// Returns the values of the column `path` for `path` itself and for its descendants. There are two ranges,
/// because names such as `a.txt` sort between `a` and `a/b`.
fn path_ranges(path: &[u8]) -> Vec<Range<Vec<u8>>> {
    let mut ranges = Vec::new();
    let mut top = Vec::new();
    if !path.is_empty() {
        top = path_column(Some(path));
        ranges.push(top.clone()..[&top[..], b"\0"].concat());
    }

    // In ASCII, `0` follows `/`.
    ranges.push([&top[..], b"/"].concat()..[&top[..], b"0"].concat());
    ranges
}

/// Returns the next page of the records at or below `path`, ordered by path and FID. `after` is the last
/// record of the previous page. Only an empty page marks the end: a short one does not.
pub(crate) fn deleted_below(
    connection: &mut dyn Connection,
    path: &[u8],
    after: Option<&Deleted>,
) -> Result<Vec<Deleted>> {
    // PostgreSQL limits the length of an index key, so its index has only the first 2000 bytes of a path. The
    // query repeats that expression in order to use the index.
    let sql = connection.choose(Dialects {
        sqlite: "SELECT fid, path, state, data FROM deleted WHERE (path, fid) > ($1, $2) AND path < $3
            ORDER BY path, fid LIMIT 1024",
        postgresql: "SELECT fid, path, state, data FROM deleted WHERE (path, fid) > ($1, $2) AND path < $3
            AND substr(path, 1, 2000) BETWEEN substr($1, 1, 2000) AND substr($3, 1, 2000)
            ORDER BY substr(path, 1, 2000), path, fid LIMIT 1024",
    });

    // A path and the paths below it are separate ranges, because `a.txt` sorts between `a` and `a/b`. The
    // page comes from the first range that has records after `after`.
    let after = after.map(|file| (path_column(file.path.as_deref()), file.fid)).unwrap_or_default();
    for range in path_ranges(path) {
        // The default FID is lower than all, so this is just before the first record of the range.
        let range_start = (range.start, Fid::default());
        let (after_path, after_fid) = after.clone().max(range_start);
        let after_fid = after_fid.encode();
        let parameters = [Bytes(&after_path), Bytes(&after_fid), Bytes(&range.end)];
        let page = collect(connection, sql, &parameters, decode_deleted)?;
        if !page.is_empty() {
            return Ok(page);
        }
    }
    Ok(Vec::new())
}

pub(crate) fn former_names(connection: &mut dyn Connection, fids: &[Fid]) -> Result<Vec<FormerName>> {
    let sql = Dialects {
        sqlite: "SELECT fid, until, data FROM former_names WHERE fid = $1",
        postgresql: "SELECT fid, until, data FROM former_names WHERE fid = ANY($1)",
    };
    let keys: Vec<_> = fids.iter().map(Stored::encode).collect();

    let mut names = Vec::new();
    connection.bulk(sql, &keys, &mut |columns| {
        names.push(encoding::decode_former_name([columns.bytes(0)?, columns.bytes(1)?, columns.bytes(2)?])?);
        Ok(())
    })?;
    Ok(names)
}

/// Returns the batches of a queue that follow `after`, without removing them. It takes whole batches until
/// they hold at least `min_changes` changes, or until none is left.
pub(crate) fn peek(
    connection: &mut dyn Connection,
    queue: QueueNumber,
    after: BatchId,
    min_changes: usize,
) -> Result<Vec<Batch>> {
    // Find the batch at which there are enough changes. This reads only the counts, and none of the data.
    // Each query returns a page of batches.
    let mut last_id = after.0;
    let mut changes = 0;
    while changes < min_changes {
        let sql = "SELECT id, changes FROM batches WHERE queue = $1 AND id > $2 ORDER BY id LIMIT 1024";
        let previous_id = last_id;
        connection.query(sql, &[Integer(queue.0), Integer(previous_id)], &mut |columns| {
            // The callback cannot end the query, so it ignores the remaining rows.
            if changes < min_changes {
                last_id = columns.integer(0)?;
                changes = changes.saturating_add(columns.integer(1)? as usize);
            }
            Ok(())
        })?;
        // The queue has no further batch.
        if last_id == previous_id {
            break;
        }
    }

    // Read the batches up to and including `last_id`.
    let sql = "SELECT id, data FROM batches WHERE queue = $1 AND id > $2 AND id <= $3 ORDER BY id";
    collect(connection, sql, &[Integer(queue.0), Integer(after.0), Integer(last_id)], |columns| {
        Ok(Batch { id: BatchId(columns.integer(0)?), changes: encoding::decode_changes(columns.bytes(1)?)? })
    })
}

pub(crate) fn queue_size(connection: &mut dyn Connection, queue: QueueNumber) -> Result<QueueSize> {
    let sql = "SELECT CAST(coalesce(sum(changes), 0) AS bigint) FROM batches WHERE queue = $1";
    Ok(QueueSize { changes: connection.integer(sql, &[Integer(queue.0)])?.unsigned_abs() })
}

pub(crate) fn deferrals(
    connection: &mut dyn Connection,
    rule: &str,
    after: Fid,
    last: Fid,
) -> Result<Vec<Deferral>> {
    let sql = "SELECT fid, data FROM deferrals WHERE rule = $1 AND fid > $2 AND fid <= $3 ORDER BY fid";
    let after = after.encode();
    let last = last.encode();
    let parameters = [Bytes(rule.as_bytes()), Bytes(&after), Bytes(&last)];
    collect(connection, sql, &parameters, |columns| {
        let fid = decode_fid(columns)?;
        let mut deferral = Deferral { fid, until: Timestamp::default(), attempts: 0, reason: String::new() };
        deferral.decode(columns.bytes(1)?)?;
        Ok(deferral)
    })
}

pub(crate) fn document(connection: &mut dyn Connection, key: &str) -> Result<Option<String>> {
    let sql = "SELECT body FROM documents WHERE name = $1";
    Ok(collect(connection, sql, &[Text(key)], |columns| Ok(columns.text(0)?.to_owned()))?.pop())
}

pub(crate) fn size_bytes(connection: &mut dyn Connection) -> Result<u64> {
    let sql = connection.choose(Dialects {
        sqlite: "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size",
        postgresql: "SELECT sum(pg_total_relation_size(quote_ident(tablename)))::bigint FROM pg_tables
            WHERE schemaname = current_schema()",
    });
    Ok(connection.integer(sql, &[])?.unsigned_abs())
}

pub(crate) fn collect<T>(
    connection: &mut dyn Connection,
    sql: &'static str,
    parameters: &[Value<'_>],
    decode: impl Fn(&dyn Columns) -> Result<T>,
) -> Result<Vec<T>> {
    let mut results = Vec::new();
    connection.query(sql, parameters, &mut |columns| {
        results.push(decode(columns)?);
        Ok(())
    })?;
    Ok(results)
}

/// Returns one result per FID. It queries in FID order, so that each page of the database is read once.
pub(crate) fn look_up<T>(
    connection: &mut dyn Connection,
    sql: Dialects,
    fids: &[Fid],
    decode: impl Fn(&dyn Columns) -> Result<T>,
) -> Result<Vec<Option<T>>> {
    let mut positions: Vec<(Fid, usize)> = fids.iter().copied().zip(0..).collect();
    positions.sort_unstable();
    let mut keys: Vec<_> = positions.iter().map(|(fid, _)| fid.encode()).collect();
    keys.dedup();
    let mut results: Vec<_> = fids.iter().map(|_| None).collect();
    connection.bulk(sql, &keys, &mut |columns| {
        let found = decode_fid(columns)?;
        let first = positions.partition_point(|(fid, _)| *fid < found);
        for (_, position) in positions[first..].iter().take_while(|(fid, _)| *fid == found) {
            results[*position] = Some(decode(columns)?);
        }
        Ok(())
    })?;
    Ok(results)
}

fn fill_page(
    connection: &mut dyn Connection,
    sql: &'static str,
    parameters: &[Value<'_>],
    page: &mut Vec<Row>,
) -> Result {
    let mut filled = 0;
    let result = connection.query(sql, parameters, &mut |columns| {
        if filled == page.len() {
            page.push(Row::default());
        }
        decode_row(columns, &mut page[filled])?;
        filled += 1;
        Ok(())
    });
    page.truncate(filled);
    result
}

fn decode_fid(columns: &dyn Columns) -> Result<Fid> {
    let mut fid = Fid::default();
    fid.decode(columns.bytes(0)?)?;
    Ok(fid)
}

fn decode_row(columns: &dyn Columns, row: &mut Row) -> Result {
    row.entry.fid.decode(columns.bytes(0)?)?;
    row.entry.parent.decode(columns.bytes(1)?)?;
    Ok(row.decode(columns.bytes(2)?)?)
}

fn decode_deleted(columns: &dyn Columns) -> Result<Deleted> {
    Ok(encoding::decode_deleted(&[
        columns.bytes(0)?,
        columns.bytes(1)?,
        columns.bytes(2)?,
        columns.bytes(3)?,
    ])?)
}
