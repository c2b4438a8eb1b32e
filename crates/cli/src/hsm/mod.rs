//! `ctool request`, `ctool mover` and `ctool hsm`: the commands that use the HSM daemon's API.
//!
//! [`which_daemon`] selects the daemon, and [`selection`] converts request filters. [`queries`] and [`live`]
//! only read; [`actions`] changes state.

pub mod actions;
pub mod capacity;
pub mod events;
pub(crate) mod failover;
pub mod live;
#[cfg(test)]
mod mock_daemon;
mod previewed;
pub mod queries;
pub mod reconcile;
pub mod record;
mod retry_results;
pub mod selection;
pub mod which_daemon;

use coordinatool_cli_common::api::Api;
use coordinatool_hsm_api::Lock;

use self::which_daemon::selected_api;
use crate::options::common::DaemonOptions;
use crate::options::hsm::{HistoryOptions, RequestFilters};
use crate::options::hsm_verbs::{DaemonCommand, MoverCommand, RequestCommand};
use crate::outcome::{CommandError, CommandResult, block_on};
pub use crate::output::tables as render;

/// Runs a verb of `ctool request`.
pub(crate) fn run_request_verb(command: RequestCommand, daemon: &DaemonOptions) -> CommandResult {
    // Paths among a command's arguments can select the daemon, by the file system that contains them.
    match command {
        RequestCommand::List(options) => {
            let api = daemon_for_filters(daemon, &options.which)?;
            block_on(queries::requests(&api, &options))
        }
        RequestCommand::Failed(output) => {
            let no_paths = &[];
            block_on(queries::failed_requests(&selected_api(daemon, no_paths)?, output))
        }
        RequestCommand::History(options) => history(daemon, &options),

        RequestCommand::Cancel(options) => {
            let api = daemon_for_filters(daemon, &options.which)?;
            block_on(actions::cancel(&api, options))
        }
        RequestCommand::Retry(options) => {
            let failed_requests = &options.letters;
            let api = daemon_for_filters(daemon, &failed_requests.which)?;
            block_on(actions::retry(&api, options))
        }
        RequestCommand::Forget(options) => {
            let api = daemon_for_filters(daemon, &options.which)?;
            block_on(actions::forget(&api, options))
        }
    }
}

fn daemon_for_filters(daemon: &DaemonOptions, filters: &RequestFilters) -> Result<Api, CommandError> {
    selected_api(daemon, &filters.files)
}

/// Runs `ctool request history`. It queries the daemon's in-memory history, unless an option needs the record
/// files.
fn history(daemon: &DaemonOptions, options: &HistoryOptions) -> CommandResult {
    if !options.wants_record() {
        return block_on(queries::history(&selected_api(daemon, options.file.as_slice())?, options));
    }
    if daemon.remote.server.is_some() {
        return Err(CommandError::Usage(
            "cannot search the record files with --server; run this command on the daemon's host".to_owned(),
        ));
    }
    record::history(&daemon.place, options)
}

/// Runs a verb of `ctool mover`.
pub(crate) fn run_mover_verb(command: MoverCommand, daemon: &DaemonOptions) -> CommandResult {
    let api = &selected_api(daemon, &[])?;
    match command {
        MoverCommand::List(plain) => block_on(queries::movers(api, plain)),
        MoverCommand::Drain(options) => block_on(actions::drain(api, &options)),
        MoverCommand::Undrain { mover, allow_absent } => {
            block_on(actions::undrain(api, &mover, allow_absent))
        }
        MoverCommand::Limit(options) => block_on(actions::limit(api, &options)),
        MoverCommand::Unquarantine(options) => block_on(actions::mover(api, "release", &options, false)),
    }
}

/// Runs a verb of `ctool hsm`.
pub(crate) fn run_daemon_verb(command: DaemonCommand, daemon: &DaemonOptions) -> CommandResult {
    let files = match &command {
        DaemonCommand::Events(options) => options.file.as_slice(),
        _ => &[],
    };
    let api = &selected_api(daemon, files)?;

    match command {
        DaemonCommand::Status(options) => block_on(live::status(api, options)),
        DaemonCommand::Top(options) => block_on(live::top(api, &options)),
        DaemonCommand::Events(options) => block_on(events::events(api, &options)),
        DaemonCommand::Lock { quit: false, plain } => block_on(actions::set_lock(api, Lock::Locked, plain)),
        DaemonCommand::Lock { quit: true, plain } => block_on(actions::set_lock(api, Lock::Quit, plain)),
        DaemonCommand::Unlock(plain) => block_on(actions::set_lock(api, Lock::Unlocked, plain)),
        DaemonCommand::Switchover(options) => block_on(failover::switchover(api, options)),
        DaemonCommand::Resume(options) => block_on(actions::resume(api, options)),
        DaemonCommand::Capacity(options) => block_on(capacity::capacity(api, &options)),
        DaemonCommand::Reconcile(options) => block_on(reconcile::reconcile(api, &options)),
    }
}
