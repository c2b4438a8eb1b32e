//! Encodes the daemon's replies byte for byte like the C server, which omits zeros and empty strings in
//! replies but never in items.

use coordinatool_base::json::{ObjectWriter, push_array};
use lustreapi_sys::abi::HAL_VERSION;

use super::EXTENSION_VERSION;
use super::item::{ItemStyle, write_fid, write_item};
use crate::message::{EhloReply, Reply, WorkList};

/// The mover protocol has a space after each `,` and `:`.
const SPACED: bool = true;

/// Appends a reply, with no separator before the next one.
pub fn write_reply(reply: &Reply, out: &mut Vec<u8>) {
    if *reply == Reply::Done {
        // Fast path for the most frequent reply.
        return out.extend_from_slice(b"{\"command\": \"done\"}");
    }

    let mut object = ObjectWriter::new(out, SPACED);
    match reply {
        Reply::Ehlo(ehlo) => {
            object.string("command", b"ehlo");
            write_extensions(ehlo, &mut object);
        }
        Reply::Done => {
            object.string("command", b"done");
        }
        Reply::Queue { enqueued, skipped, status, error } => {
            write_result("queue", *status, error, &mut object);
            // As in the C coordinatool, a count of zero is left out.
            object.int_or_nothing("enqueued", *enqueued as i64).int_or_nothing("skipped", *skipped as i64);
        }
        Reply::Lock => {
            object.string("command", b"lock");
        }
        Reply::Lease { serial, lease_ms } => {
            object.string("command", b"lease").wide("serial", *serial).wide("lease_ms", *lease_ms);
        }
        Reply::Report(used) => {
            // Writing numbers to a vector cannot fail.
            let _ = serde_json::to_writer(object.string("command", b"report").key("used_archive_ids"), used);
            object.int("takes_cold_restores", 1);
        }
        Reply::Error { command, status, error } => write_result(command, *status, error, &mut object),
    }
    object.end();
}

/// Writes the command, and its errno and error message if it has failed.
fn write_result(command: &str, status: i32, error: &str, object: &mut ObjectWriter<'_>) {
    object
        .string("command", command.as_bytes())
        .int_or_nothing("status", i64::from(status))
        .string_or_nothing("error", error.as_bytes());
}

/// Writes this project's extensions to the `ehlo` reply. For a C peer, `ehlo` is empty and nothing is
/// written, so that peer never receives an unknown JSON member.
fn write_extensions(ehlo: &EhloReply, object: &mut ObjectWriter<'_>) {
    if *ehlo == EhloReply::default() {
        return;
    }

    let mut extensions = ObjectWriter::new(object.key("coordinatool"), true);
    extensions.int("version", EXTENSION_VERSION).wide("lease_ms", ehlo.lease_ms);
    if let Some(leadership) = ehlo.leadership {
        let timeout_ms = u64::try_from(leadership.timeout.as_millis()).unwrap_or(u64::MAX);
        let mut term = ObjectWriter::new(extensions.key("failover"), true);
        term.wide("epoch", leadership.epoch.0).wide("timeout_ms", timeout_ms);
        term.end();
    }

    if !ehlo.refused.is_empty() {
        push_array(extensions.key("refused"), &ehlo.refused, |key, out| {
            let mut refused = ObjectWriter::new(out, SPACED);
            write_fid::<true>(key.fid, refused.wide("hai_cookie", key.cookie).key("hai_fid"));
            refused.end();
        });
    }
    extensions.end();
}

/// Appends the reply to a `recv`.
pub fn write_work(list: &WorkList, fsname: &str, out: &mut Vec<u8>) {
    // 400 bytes covers the fixed members of a typical item.
    out.reserve(128 + list.items.iter().map(|item| 400 + item.data.len() + item.extra.len()).sum::<usize>());
    let style = if list.binary_data { ItemStyle::WIRE_EXACT } else { ItemStyle::WIRE };
    let mut reply = ObjectWriter::new(out, SPACED);
    let mut hal = ObjectWriter::new(reply.key("hsm_action_list"), true);
    hal.int("hal_version", i64::from(HAL_VERSION))
        .int_or_nothing("hal_archive_id", i64::from(list.archive_id))
        .int_or_nothing("hal_flags", list.flags as i64)
        .string_or_nothing("hal_fsname", fsname.as_bytes());
    push_array(hal.key("list"), &list.items, |item, out| write_item(item, style, out));
    hal.end();
    reply.string("command", b"recv").end();
}
