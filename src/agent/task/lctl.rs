//! Questions to `lctl`.

use std::time::Duration;

use super::ask;
use crate::agent::root::Root;
use crate::ha::jobs::task::Printed;

/// Its subcommands that change nothing (`cmdlist` in `lustre/utils/lctl.c`).
const READING: [&str; 9] = [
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
/// Time for it: less than a query has, so that the error says who did not answer.
const PATIENCE: Duration = Duration::from_secs(25);

/// Runs it, if it only reads.
pub(super) async fn read(root: &Root, arguments: &[String]) -> Result<Printed, String> {
    let subcommand = match arguments {
        [option, _, subcommand, ..] if option == "--device" => subcommand,
        [subcommand, ..] => subcommand,
        [] => "",
    };
    if !READING.contains(&subcommand) {
        return Err(format!("`lctl {subcommand}` is no question; these are: {}", READING.join(", ")));
    }
    ask(root, "lctl", arguments, PATIENCE).await
}
