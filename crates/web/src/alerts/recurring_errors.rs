//! The messages that Lustre keeps logging, and for which there is no rule. The dashboard names all of them. Only an
//! error that lasts, and that no peer explains, raises an alert.

use std::collections::BTreeSet;

use coordinatool_observer_api::kernel::RecurringMessage;
use coordinatool_observer_api::source_name;
use schemars::JsonSchema;
use serde::Serialize;

use super::kernel::was_during_failover;
use super::{Alert, AlertSubject, Fault, abbreviated_list};
use crate::site::target::split_name;
use crate::site::{Server, Site};

/// One job can cause a burst of errors. Those that last this long have a lasting cause.
const LASTING_SECONDS: u64 = 300;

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
    let mut found: Vec<_> =
        hosts.filter_map(|(name, host)| of_host(site, name, host, file_system, |_| true)).collect();
    found.sort_by_key(|errors| errors.since);
    found
}

/// Returns an alert for each host and file system with lasting errors.
pub(super) fn lasting(site: &Site) -> Vec<Alert> {
    let is_lasting = |message: &RecurringMessage| {
        message.is_local_error && message.age_seconds.saturating_sub(message.quiet_seconds) >= LASTING_SECONDS
    };

    let mut found = Vec::new();
    for (name, host) in site.servers.iter().filter(|(_, host)| host.kernel.recurring.iter().any(is_lasting)) {
        for file_system in site.file_systems().into_keys() {
            found.extend(
                of_host(site, name, host, file_system, is_lasting).map(|errors| alert(&errors, file_system)),
            );
        }
    }
    found
}

fn alert(RecurringErrors { host, targets, since }: &RecurringErrors, file_system: &str) -> Alert {
    let objects =
        if targets.is_empty() { file_system.to_owned() } else { abbreviated_list(targets.iter().cloned()) };
    let text = format!("Lustre keeps logging errors about {objects}");
    AlertSubject::server(host)
        .alert(Fault::RecurringErrors, &format!("recurring errors {file_system}"), text)
        .with_since(*since)
        .with_command("journalctl -k -p err")
        .with_file_systems([file_system])
        .with_targets(targets.iter().map(String::as_str))
}

fn of_host(
    site: &Site,
    name: &str,
    host: &Server,
    file_system: &str,
    is_wanted: fn(&RecurringMessage) -> bool,
) -> Option<RecurringErrors> {
    if !host.is_fresh(source_name::KERNEL) {
        return None;
    }

    // A message without a target concerns all file systems of its host.
    let uses_file_system = host.file_systems().any(|used| used == file_system);
    let messages = host.kernel.recurring.iter().filter(|message| is_wanted(message)).filter(|message| {
        match &message.target {
            Some(target) => split_name(target).is_some_and(|(_, named)| named == file_system),
            None => uses_file_system,
        }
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
