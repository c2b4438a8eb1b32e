//! The errors that Lustre keeps logging, and for which there is no rule. They raise no alert, because some
//! are harmless. But an operation keeps failing, so the file system is not called healthy.

use std::collections::BTreeSet;

use coordinatool_observer_api::source_name;
use schemars::JsonSchema;
use serde::Serialize;

use super::kernel::was_during_failover;
use crate::site::target::split_name;
use crate::site::{Server, Site};

/// The recurring errors of one host that concern one file system.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub(crate) struct RecurringErrors {
    /// The server or client that logs the errors.
    pub host: String,
    /// The targets that the messages name.
    pub targets: BTreeSet<String>,
    /// The Unix time of the first message.
    pub since: u64,
}

/// Returns the hosts that keep logging errors about a file system, sorted by the time of their first error.
/// The cause is most likely on the first host.
pub(crate) fn find(site: &Site, file_system: &str) -> Vec<RecurringErrors> {
    let hosts = site.servers.iter().filter(|(_, host)| !host.kernel.recurring.is_empty());
    let mut found: Vec<_> = hosts.filter_map(|(name, host)| of_host(site, name, host, file_system)).collect();
    found.sort_by_key(|errors| errors.since);
    found
}

fn of_host(site: &Site, name: &str, host: &Server, file_system: &str) -> Option<RecurringErrors> {
    if !host.is_fresh(source_name::KERNEL) {
        return None;
    }

    // A message without a target concerns all file systems of its host.
    let uses_file_system = host.file_systems().any(|used| used == file_system);
    let messages = host.kernel.recurring.iter().filter(|message| match &message.target {
        Some(target) => split_name(target).is_some_and(|(_, named)| named == file_system),
        None => uses_file_system,
    });

    // Every failover fills the logs with errors, so ignore the errors if the latest one was logged during a
    // failover.
    let read_at = host.read_at(source_name::KERNEL);
    let quiet_seconds = messages.clone().map(|message| message.quiet_seconds).min()?;
    if was_during_failover(site, &BTreeSet::from([file_system]), read_at.saturating_sub(quiet_seconds)) {
        return None;
    }

    let age_seconds = messages.clone().map(|message| message.age_seconds).max()?;
    Some(RecurringErrors {
        host: name.to_owned(),
        targets: messages.filter_map(|message| message.target.clone()).collect(),
        since: read_at.saturating_sub(age_seconds),
    })
}
