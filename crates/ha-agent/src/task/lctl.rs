//! Runs `lctl` for queries and changes, and works around bugs in some versions.

use std::time::Duration;

use coordinatool_base::error::Result;
use coordinatool_ha_model::file_system::llog;
use coordinatool_ha_model::jobs::task::Printed;

use super::step::{Step, StepError};
use super::{CaptureError, capture, capture_up_to};
use crate::root::Root;

/// The read-only subcommands of `lctl` (`cmdlist` in `lustre/utils/lctl.c`).
const READ_ONLY_SUBCOMMANDS: [&str; 9] = [
    "get_param",
    "list_param",
    "list_nids",
    "device_list",
    "dl",
    "pool_list",
    "llog_catlist",
    "llog_info",
    "llog_print",
];
/// The timeout for `lctl`. It is shorter than the timeout of the whole query, so that the error names `lctl`
/// as the cause.
const LCTL_TIMEOUT: Duration = Duration::from_secs(25);
/// A log has at most 64,767 records, and a raw record takes about 120 bytes.
const MAX_RAW_LOG_BYTES: usize = 16 << 20;
/// This many records fit into the buffer of `lctl`, even with values of 1 KiB.
const SHORT_RANGE_RECORDS: u32 = 12;
/// `lctl` reports `EOVERFLOW` only as text.
const EOVERFLOW_TEXT: &str = "Value too large";

/// Runs a command that changes something.
///
/// The exit code of `set_param` is that of its last assignment (`jt_lcfg_setparam` in
/// `lustre/utils/lustre_param.c`), so each assignment gets its own call. All are tried, and the first failure
/// is returned.
pub(super) async fn change(step: &Step<'_>, arguments: &[String]) -> Result<(), StepError> {
    if let [command, assignments @ ..] = arguments
        && command == "set_param"
        && assignments.len() > 1
        && assignments.iter().all(|argument| is_assignment(argument))
    {
        let mut result = Ok(());
        for assignment in assignments {
            result = result.and(step.run("lctl", &[command, assignment]).await);
        }
        return result;
    }
    step.run("lctl", arguments).await
}

fn is_assignment(argument: &str) -> bool {
    argument.contains('=') && !argument.starts_with('-')
}

/// Runs a read-only `lctl` command, and rejects any other.
pub(super) async fn read(root: &Root, arguments: &[String]) -> Result<Printed> {
    let subcommand = match arguments {
        [option, _, subcommand, ..] if option == "--device" => subcommand,
        [subcommand, ..] => subcommand,
        [] => "",
    };
    if !READ_ONLY_SUBCOMMANDS.contains(&subcommand) {
        return Err(format!(
            "`lctl {subcommand}` is not allowed in a query; the read-only subcommands are: {}",
            READ_ONLY_SUBCOMMANDS.join(", ")
        )
        .into());
    }
    if let [.., log] = arguments
        && arguments == llog::print(log)
        && has_incomplete_llog_print(root)
    {
        return Ok(print_raw_log(root, log).await?);
    }
    Ok(capture(root, "lctl", arguments, LCTL_TIMEOUT).await?)
}

/// Returns whether `llog_print` can miss records. In Lustre 2.15.0 to 2.15.3, it reads 64 records at a time,
/// and stops without an error if all 64 are cancelled (LU-16167).
fn has_incomplete_llog_print(root: &Root) -> bool {
    let version = std::fs::read_to_string(root.path("/sys/fs/lustre/version")).unwrap_or_default();
    let numbers =
        version.split(|c: char| !c.is_ascii_digit()).take(3).map_while(|number| number.parse().ok());
    matches!(numbers.collect::<Vec<u32>>()[..], [2, 15, 0..=3])
}

/// Reads a log with `--raw`, which also prints cancelled records and so does not stop early, and then drops
/// those records.
///
/// `lctl` fetches 64 records into a buffer of 8 KiB, which long raw records overflow (`jt_llog_print_iter` in
/// `lustre/utils/obd.c`). After an overflow, the next records are fetched as a shorter range.
async fn print_raw_log(root: &Root, log: &str) -> Result<Printed, CaptureError> {
    let mut raw = String::new();
    let mut has_overflowed = false;
    loop {
        let start = llog::last_index(&raw).map_or(1, |last| last.saturating_add(1));
        let mut arguments = llog::print(log);
        arguments.extend(["--raw".to_owned(), format!("--start={start}")]);
        if has_overflowed {
            arguments.push(format!("--end={}", start.saturating_add(SHORT_RANGE_RECORDS - 1)));
        }

        let printed = capture_up_to(root, "lctl", &arguments, LCTL_TIMEOUT, MAX_RAW_LOG_BYTES).await?;
        raw.push_str(&printed.output);

        match (printed.code, has_overflowed) {
            // After an overflow, this call has read only a few records. Try again to read the rest of the log
            // in one call.
            (0, true) if !printed.output.is_empty() => has_overflowed = false,
            (1.., false) if printed.errors.contains(EOVERFLOW_TEXT) => has_overflowed = true,
            _ => return Ok(Printed { output: llog::active_records(&raw), ..printed }),
        }
    }
}
