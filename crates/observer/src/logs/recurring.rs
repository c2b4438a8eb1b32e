//! Finds the warnings and errors that Lustre keeps logging, whatever they say, for the `kernel` source.
//!
//! Single errors are routine on a busy file system. One that repeats shows that an operation keeps failing.

use std::collections::BTreeMap;

use coordinatool_observer_api::kernel::RecurringMessage;

use super::faults::{LOG_WARNING, first_target, lustre_message};

/// A series (the repetitions of one kind of message) is reported once it has `MIN_MESSAGES` messages with
/// different times, which span at least `MIN_SECONDS`.
const MIN_MESSAGES: u32 = 3;
const MIN_SECONDS: u64 = 10;
/// A series of repeated messages ends after a pause. These are the lower and the upper bound for the length
/// of that pause. See [`Series::has_ended`].
const MIN_PAUSE_SECONDS: u64 = 60;
const MAX_PAUSE_SECONDS: u64 = 660;
/// If a routine message has been repeating for this long, it is no longer reported.
const USUAL_AFTER_SECONDS: u64 = 3600;
/// For local errors and for the other messages each, so that a flood of routine messages hides no error.
const MAX_SERIES: usize = 256;
const MAX_ORIGIN_BYTES: usize = 128;

/// Identifies a message, whatever numbers and names it contains.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MessageKind {
    /// The place in Lustre's source, or else the first word, which is often a code such as `137-5:`.
    origin: String,
    target: Option<String>,
    is_local_error: bool,
}

impl MessageKind {
    /// Returns `None` unless the kernel message is a warning or an error of Lustre or LNet.
    pub(super) fn of(text: &str, priority: u8) -> Option<Self> {
        // A lower number is a more urgent priority.
        if priority > LOG_WARNING {
            return None;
        }

        // The place in Lustre's source comes after the process ids: `PID:PID:(FILE:LINE:FUNCTION())`.
        let first_word = lustre_message(text)?.split(' ').next()?;
        let origin = first_word.split_once(":(").map_or(first_word, |(_, place)| place);

        // This line only counts the suppressed repetitions of the one before it, and names no target.
        let is_summary = text.ends_with("previous similar messages") || text.ends_with("similar message");
        if is_summary || origin.len() > MAX_ORIGIN_BYTES {
            return None;
        }
        Some(Self {
            origin: origin.to_owned(),
            target: first_target(text),
            is_local_error: is_local_error(text),
        })
    }
}

/// A client that crashes or reboots makes the servers log errors about it, for as long as it is down. Those are errors
/// of LNet, or they have a NID, or the dump of a request (`DEBUG_REQ`) or of a lock (`LDLM_ERROR`). The callbacks of
/// transfers name no peer (ptlrpc/events.c).
fn is_local_error(text: &str) -> bool {
    text.starts_with("LustreError: ") && !["@", " ### ", "(events.c:"].iter().any(|sign| text.contains(sign))
}

/// The repetitions of one kind of message. The times are Unix times.
#[derive(Debug, Clone, Copy)]
struct Series {
    first: u64,
    last: u64,
    messages: u32,
}

impl Series {
    fn seconds(self) -> u64 {
        self.last.saturating_sub(self.first)
    }

    /// Returns whether the pause since the last message is too long for the series to continue. Lustre
    /// doubles the pause between two messages from one place in its source, up to 10 minutes
    /// (`libcfs_debug_msg`, libcfs/libcfs/tracefile.c). While a fault lasts, the next pause is therefore
    /// about as long as the whole series has lasted so far.
    fn has_ended(self, now: u64) -> bool {
        let expected_pause = self.seconds().saturating_add(MIN_PAUSE_SECONDS / 2);
        now.abs_diff(self.last) > expected_pause.clamp(MIN_PAUSE_SECONDS, MAX_PAUSE_SECONDS)
    }

    fn is_notable(self, kind: &MessageKind) -> bool {
        let is_usual = !kind.is_local_error && self.seconds() >= USUAL_AFTER_SECONDS;
        self.messages >= MIN_MESSAGES && self.seconds() >= MIN_SECONDS && !is_usual
    }
}

#[derive(Debug, Default)]
pub(super) struct RecurringMessages(BTreeMap<MessageKind, Series>);

impl RecurringMessages {
    pub(super) fn add(&mut self, kind: MessageKind, at: u64) {
        self.0.retain(|_, series| !series.has_ended(at));

        if let Some(series) = self.0.get_mut(&kind) {
            // Count the messages of the same second only once, because they usually have one cause.
            if at != series.last {
                series.messages = series.messages.saturating_add(1);
                series.last = at;
            }
        } else if self.0.keys().filter(|other| other.is_local_error == kind.is_local_error).count()
            < MAX_SERIES
        {
            self.0.insert(kind, Series { first: at, last: at, messages: 1 });
        }
    }

    pub(super) fn current(&self, now: u64) -> Vec<RecurringMessage> {
        let current =
            self.0.iter().filter(|(kind, series)| series.is_notable(kind) && !series.has_ended(now));
        current
            .map(|(kind, series)| RecurringMessage {
                target: kind.target.clone(),
                age_seconds: now.saturating_sub(series.first),
                quiet_seconds: now.saturating_sub(series.last),
                is_local_error: kind.is_local_error,
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_is_a_place_in_the_source_and_a_target() {
        for (priority, text, expected) in [
            (3, "LustreError: 7:0:(a.c:1:f()) a-MDT0000: failed: rc = -2", Some(("a.c:1:f())", "a-MDT0000"))),
            (4, "Lustre: 9:0:(b.c:2:g()) @@@ o4->a-OST0001-osc-ff@1@tcp", Some(("b.c:2:g())", "a-OST0001"))),
            (3, "LNetError: 120-3: Refusing connection from 10.0.0.9", Some(("120-3:", ""))),
            (3, "LustreError: 7:0:(a.c:1:f()) Skipped 9 previous similar messages", None),
            (3, "LustreError: Skipped 1 previous similar message", None),
            (6, "Lustre: a-OST0000: Connection restored", None),
            (3, "ata1: link is slow to respond", None),
        ] {
            let kind = MessageKind::of(text, priority);
            let found = kind.as_ref().map(|kind| (&*kind.origin, kind.target.as_deref().unwrap_or_default()));
            assert_eq!(found, expected, "{text}");
        }
    }

    #[test]
    fn only_an_error_without_a_peer_is_still_reported_after_hours() {
        for (text, is_reported) in [
            (
                "LustreError: 4:0:(mdt_identity.c:110:mdt_identity_do_upcall()) a-MDT0000: error invoking upcall: rc -2",
                true,
            ),
            ("Lustre: 4:0:(mdd_dir.c:1:f()) a-MDT0000: a warning", false),
            (
                "LustreError: 137-5: a-OST0001_UUID: not available for connect from 10.0.0.9@o2ib (no target)",
                false,
            ),
            ("LustreError: 9:0:(ldlm_lib.c:3556:target_bulk_io()) @@@ network error on bulk WRITE", false),
            (
                "LustreError: 9:0:(events.c:465:server_bulk_callback()) event type 5, status -103, desc 00000000",
                false,
            ),
            ("LustreError: 9:0:(ldlm_lockd.c:1:f()) ### lock on destroyed export", false),
            (
                "LNetError: 9:0:(o2iblnd_cb.c:3358:kiblnd_check_txs_locked()) Timed out tx: active_txs, 0 seconds",
                false,
            ),
        ] {
            let mut recurring = RecurringMessages::default();
            for at in (0..=7200).step_by(30) {
                recurring.add(MessageKind::of(text, 3).unwrap(), at);
            }
            assert_eq!(recurring.current(7200).len(), usize::from(is_reported), "{text}");
        }
    }

    #[test]
    fn a_series_is_reported_while_it_is_new_and_continues() {
        let with_backoff = [0, 1, 3, 7, 15, 31, 63, 127, 255, 511, 1023];
        let for_hours: Vec<u64> = with_backoff.into_iter().chain((1623..5000).step_by(600)).collect();

        for (times, now, is_reported, why) in [
            (&[0, 5, 10][..], 10, true, "three messages"),
            (&[0, 5, 10], 71, false, "they have stopped"),
            (&[0, 0, 0, 20], 20, false, "two bursts"),
            (&[0, 1, 2, 3], 5, false, "one short burst"),
            (&[0, 600, 1200], 1200, false, "routine errors"),
            (&with_backoff, 1622, true, "Lustre suppresses the repetitions"),
            (&for_hours, 4623, false, "it has become usual"),
        ] {
            let mut recurring = RecurringMessages::default();
            for at in times {
                recurring
                    .add(MessageKind { origin: "a.c".to_owned(), target: None, is_local_error: false }, *at);
            }
            assert_eq!(recurring.current(now).len(), usize::from(is_reported), "{why}");
        }
    }
}
