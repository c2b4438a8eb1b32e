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
/// If a message has been repeating for this long, it counts as normal for the host and is no longer reported.
const USUAL_AFTER_SECONDS: u64 = 3600;
const MAX_SERIES: usize = 256;
const MAX_ORIGIN_BYTES: usize = 128;

/// Identifies a message, whatever numbers and names it contains.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MessageKind {
    /// The place in Lustre's source, or else the first word, which is often a code such as `137-5:`.
    origin: String,
    target: Option<String>,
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
        Some(Self { origin: origin.to_owned(), target: first_target(text) })
    }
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

    fn is_notable(self) -> bool {
        self.messages >= MIN_MESSAGES && (MIN_SECONDS..USUAL_AFTER_SECONDS).contains(&self.seconds())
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
        } else if self.0.len() < MAX_SERIES {
            self.0.insert(kind, Series { first: at, last: at, messages: 1 });
        }
    }

    pub(super) fn current(&self, now: u64) -> Vec<RecurringMessage> {
        let current = self.0.iter().filter(|(_, series)| series.is_notable() && !series.has_ended(now));
        current
            .map(|(kind, series)| RecurringMessage {
                target: kind.target.clone(),
                age_seconds: now.saturating_sub(series.first),
                quiet_seconds: now.saturating_sub(series.last),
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
                recurring.add(MessageKind { origin: "a.c".to_owned(), target: None }, *at);
            }
            assert_eq!(recurring.current(now).len(), usize::from(is_reported), "{why}");
        }
    }
}
