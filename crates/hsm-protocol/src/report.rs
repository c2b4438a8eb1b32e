//! The statistics that `coordinatool-mover` reports to the daemon, and the daemon's reply.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::recall::DeferredRestore;

/// The daemon keeps at most this many unavailable destinations of one mover.
const MAX_UNAVAILABLE: usize = 64;
/// The daemon keeps at most this many characters of a text from a mover.
const MAX_TEXT_CHARS: usize = 1024;
/// Maximum number of archive ids in [`UsedArchives`]. A limit is needed because users choose archive ids. The
/// value is four times Lustre's limit per agent.
const MAX_USED_IDS: usize = 4096;

/// A mover's own statistics. The counters start at zero when the mover starts.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MoverReport {
    /// File data copied to the archive, including that of running and failed requests.
    pub archived_bytes: u64,
    /// File data copied from the archive.
    pub restored_bytes: u64,
    /// The recent throughput in both directions.
    pub bytes_per_second: u64,
    /// Copies that a restore found with a wrong length or checksum.
    pub checksum_failures: u64,
    /// Damaged or missing copies that were rewritten from the other destination.
    pub repaired_copies: u64,
    pub unavailable: Vec<UnavailableDestination>,
    /// Whether this mover can still restore a copy after removing it. If so, a REMOVE that this mover
    /// finishes late destroys no data.
    pub keeps_removed_copies: bool,
    /// The restores that the mover gives back with this report. The daemon removes them from the report, so
    /// the API does not show them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(skip)]
    pub cold_restores: Vec<DeferredRestore>,
}

/// A directory or bucket that a mover cannot use.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UnavailableDestination {
    pub location: String,
    /// The cause and its fix, for operators.
    pub reason: String,
}

impl MoverReport {
    /// Bounds the memory that the report of an untrusted peer occupies, and makes its texts safe to print.
    pub(crate) fn sanitized(mut self) -> Self {
        self.unavailable.truncate(MAX_UNAVAILABLE);
        self.unavailable.shrink_to_fit();
        for UnavailableDestination { location, reason } in &mut self.unavailable {
            for text in [location, reason] {
                *text = text.chars().filter(|c| !c.is_control()).take(MAX_TEXT_CHARS).collect();
            }
        }
        self.cold_restores.iter_mut().for_each(DeferredRestore::sanitize);
        self
    }
}

/// The archive ids that are known to have held copies. If the destination of such an id is an empty
/// directory, a mover does not start to use it, because the directory is probably the mount point of an
/// archive that is not mounted.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct UsedArchives(BTreeSet<u32>);

impl UsedArchives {
    /// Returns whether the id was added.
    pub fn insert(&mut self, archive_id: u32) -> bool {
        !self.is_full() && self.0.insert(archive_id)
    }

    /// Returns whether one of these ids may be in use. An empty list means all ids, as in `ehlo`.
    pub fn includes_any(&self, archive_ids: &[u32]) -> bool {
        match archive_ids {
            [] => !self.0.is_empty(),
            ids => self.is_full() || ids.iter().any(|id| self.0.contains(id)),
        }
    }

    fn is_full(&self) -> bool {
        self.0.len() >= MAX_USED_IDS
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{Message, Reply};
    use crate::wire::client::{ServerMessage, parse_reply, write_report};
    use crate::wire::{parse_message, write_reply};

    #[test]
    fn a_report_is_a_harmless_lease_renewal_for_a_daemon_that_ignores_the_member() {
        let report = MoverReport { archived_bytes: u64::MAX, ..MoverReport::default() };
        let mut bytes = Vec::new();
        write_report(&report, &mut bytes);
        assert_eq!(parse_message(&bytes).unwrap(), Message::Report(Box::new(report)));
        let ignored = String::from_utf8(bytes).unwrap().replace("report", "unknown");
        assert_eq!(parse_message(ignored.as_bytes()).unwrap(), Message::Lease { serial: 0 });
    }

    #[test]
    fn a_reply_without_the_list_does_not_mean_that_no_id_is_used() {
        let used = UsedArchives([1, 7].into());
        let mut bytes = Vec::new();
        write_reply(&Reply::Report(used.clone()), &mut bytes);
        assert_eq!(parse_reply(&bytes).unwrap(), ServerMessage::Report(Some(used)));
        assert_eq!(parse_reply(br#"{"command":"report"}"#).unwrap(), ServerMessage::Report(None));
    }

    #[test]
    fn every_id_counts_as_used_once_the_set_is_full() {
        let mut used = UsedArchives::default();
        assert!(!used.includes_any(&[]));
        used.insert(1);
        assert!(used.includes_any(&[]) && used.includes_any(&[2, 1]) && !used.includes_any(&[9000]));
        assert_eq!((1..=9000).filter(|id| used.insert(*id)).count(), MAX_USED_IDS - 1);
        assert!(used.includes_any(&[9000]));
    }
}
