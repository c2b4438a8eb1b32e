//! `-R` and `--drain`: a fake mover for debugging. It prints the requests that it receives, and with
//! `--drain` reports them as successful.
//!
//! Like the C client, it prints every reply that arrives, whichever kind it is waiting for.

use std::io::Write;

use coordinatool_hsm_protocol::wire::client::{write_done, write_recv};
use coordinatool_hsm_protocol::wire::layout;
use lustreapi_sys::Fid;
use serde_json::Value;

use super::connection::{Connection, ConnectionError};
use super::output::Output;
use super::settings::Settings;

/// How much of an unexpected reply the error shows.
const MAX_QUOTED_CHARS: usize = 200;

/// The reason why the fake mover stopped.
#[derive(Debug, thiserror::Error)]
pub enum MoverError {
    #[error(transparent)]
    Connection(#[from] ConnectionError),
    #[error("cannot write to standard output: {0}")]
    Output(#[from] std::io::Error),
    /// A `recv` reply lacks required fields. The reply has been printed.
    #[error("the server's reply contains no usable request list")]
    Unusable,
    /// The reply is not valid JSON or has an unknown command.
    #[error("unexpected reply from the server: {0}")]
    Unexpected(String),
}

/// Prints a reply as the C client does: its command name, and its JSON indented by two spaces.
///
/// # Errors
/// Fails if writing fails.
pub fn show(name: &str, reply: &[u8], output: &mut Output<impl Write>) -> std::io::Result<()> {
    let mut json = Vec::with_capacity(reply.len() * 2);
    layout::indented(reply, &mut json);
    output.text(&format!("Got {name} reply:\n"))?;
    output.direct(&json)?;
    output.text("\n")
}

/// Requests work repeatedly, until `max_replies` replies have arrived. With `reports_success`, it reports
/// every request as successful, which completes the request on the server.
///
/// # Errors
/// Fails if the connection closes or a reply is unusable. An unusable `recv` reply is printed first.
pub fn run(
    connection: &mut Connection,
    settings: &Settings,
    reports_success: bool,
    max_replies: Option<u32>,
    output: &mut Output<impl Write>,
) -> Result<(), MoverError> {
    let ask_for_work = recv_message(settings);
    connection.send(&ask_for_work)?;

    // Replies of every kind count, not only those with requests.
    let mut reply_count: u64 = 0;
    while max_replies.is_none_or(|max| reply_count < max.into()) {
        reply_count += 1;
        // The server replies only when it has work, which can take any time.
        let no_timeout = None;
        let reply = connection.receive(no_timeout)?;
        let value: Value =
            serde_json::from_slice(&reply).map_err(|error| MoverError::Unexpected(error.to_string()))?;

        // Like the C client, print every known kind of reply. Only `recv` carries requests.
        let Some(command @ ("status" | "done" | "queue" | "recv")) = value["command"].as_str() else {
            return Err(MoverError::Unexpected(
                String::from_utf8_lossy(&reply).chars().take(MAX_QUOTED_CHARS).collect(),
            ));
        };
        show(command, &reply, output)?;
        if command != "recv" {
            continue;
        }

        let request_ids = match request_keys(&value) {
            Ok(request_ids) => request_ids,
            Err(missing) => {
                output.text(&format!("{missing}\n"))?;
                return Err(MoverError::Unusable);
            }
        };
        if reports_success {
            send_done(connection, &request_ids)?;
        }
        connection.send(&ask_for_work)?;
    }
    Ok(())
}

fn recv_message(settings: &Settings) -> Vec<u8> {
    // The protocol has signed limits, and -1 for no limit.
    let [max_archive, max_restore, max_remove] =
        [settings.max_archive, settings.max_restore, settings.max_remove]
            .map(|limit| limit.map_or(-1, |limit| i32::try_from(limit).unwrap_or(i32::MAX)));
    let mut message = Vec::new();
    write_recv(max_archive, max_restore, max_remove, settings.hal_size, &mut message);
    message
}

fn send_done(connection: &mut Connection, request_ids: &[(u64, Fid)]) -> Result<(), ConnectionError> {
    for &(cookie, data_fid) in request_ids {
        let mut message = Vec::new();
        write_done(cookie, data_fid, 0, &mut message);
        connection.send(&message)?;
    }
    Ok(())
}

/// A JSON field that is missing from a `recv` reply. The error texts are the same as in the C client.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum MissingMember {
    #[error("no hal")]
    ActionList,
    #[error("no hal->list")]
    Items,
    #[error("cookie/dfid not set - version mismatch?")]
    Key,
}

/// Returns the cookie and data FID of each request in a `recv` reply.
fn request_keys(reply: &Value) -> Result<Vec<(u64, Fid)>, MissingMember> {
    let list = reply.get("hsm_action_list").ok_or(MissingMember::ActionList)?;
    let items = list.get("list").ok_or(MissingMember::Items)?;
    let items = items.as_array().map(Vec::as_slice).unwrap_or_default();
    items.iter().map(|item| key(item).ok_or(MissingMember::Key)).collect()
}

fn key(item: &Value) -> Option<(u64, Fid)> {
    let dfid = item.get("hai_dfid")?.as_object().filter(|dfid| dfid.len() == 3)?;
    let part = |name| dfid.get(name).and_then(wide);
    // The C version encodes the 32-bit fields as signed integers.
    let narrow = |name| part(name).map(|number| number as u32);
    Some((wide(item.get("hai_cookie")?)?, Fid::new(part("f_seq")?, narrow("f_oid")?, narrow("f_ver")?)))
}

/// Reads a 64-bit number that may be encoded as signed or unsigned.
fn wide(number: &Value) -> Option<u64> {
    number.as_u64().or_else(|| number.as_i64().map(|number| number as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_fields_are_reported_as_in_c() {
        let item = r#"{"hai_cookie": 66189199606,
            "hai_dfid": {"f_seq": 8589935617, "f_oid": -2147483647, "f_ver": 0}}"#;
        let list = |items: &str| format!(r#"{{"hsm_action_list": {{"list": {items}}}, "command": "recv"}}"#);
        let read = |reply: &str| {
            request_keys(&serde_json::from_str(reply).unwrap()).map_err(|missing| format!("{missing}\n"))
        };
        let key = (66_189_199_606, Fid::new(0x2_0000_0401, 0x8000_0001, 0));
        assert_eq!(read(&list(&format!("[{item}, {item}]"))), Ok(vec![key, key]));
        assert_eq!(read(&list("[]")), Ok(vec![]));
        assert_eq!(read(r#"{"command": "recv", "status": 22}"#), Err("no hal\n".to_owned()));
        assert_eq!(read(r#"{"hsm_action_list": {}, "command": "recv"}"#), Err("no hal->list\n".to_owned()));
        let unset = "cookie/dfid not set - version mismatch?\n";
        for bad in [
            item.replace("hai_cookie", "cookie"),
            item.replace("f_ver\": 0", "f_ver\": 0, \"more\": 1"),
            item.replace("-2147483647", "\"1\""),
            "3".to_owned(),
        ] {
            assert_eq!(read(&list(&format!("[{item}, {bad}]"))), Err(unset.to_owned()), "{bad}");
        }
    }
}
