//! Parses the messages that the fast path does not cover. A long one is parsed on another thread, because that can
//! take seconds, in which the event loop would serve no other peer.

use coordinatool_hsm_protocol::message::Message;
use coordinatool_hsm_protocol::wire::{RequestError, parse_message_with};
use coordinatool_system::rate_limited_log::RateLimitedLog;
use tokio::task::JoinHandle;

/// Parsing this much takes a few milliseconds at most.
const MAX_INLINE_BYTES: usize = 128 << 10;

/// Maximum number of invalid requests in one message that are logged individually.
const BAD_ITEMS_LOGGED: usize = 10;

pub(super) enum Parsing {
    Running(JoinHandle<ParsedMessage>),
    Done(ParsedMessage),
}

impl Parsing {
    pub(super) fn start(object: &[u8]) -> Self {
        if object.len() <= MAX_INLINE_BYTES {
            return Self::Done(ParsedMessage::of(object));
        }
        let object = object.to_vec();
        Self::Running(tokio::task::spawn_blocking(move || ParsedMessage::of(&object)))
    }
}

/// An invalid request in a message is skipped, and does not make the message invalid.
pub(super) struct ParsedMessage {
    result: Result<Message, RequestError>,
    first_bad_items: Vec<String>,
    bad_items: usize,
}

impl ParsedMessage {
    fn of(object: &[u8]) -> Self {
        let (mut first_bad_items, mut bad_items) = (Vec::new(), 0);
        let result = parse_message_with(object, |member, index, error| {
            bad_items += 1;
            if bad_items <= BAD_ITEMS_LOGGED {
                first_bad_items.push(format!("{member}[{index}]: {error}"));
            }
        });
        Self { result, first_bad_items, bad_items }
    }

    pub(super) fn log_bad_items(self, peer: &str, log: &RateLimitedLog) -> Result<Message, RequestError> {
        for item in &self.first_bad_items {
            log.log(format_args!("{peer}: Could not process invalid hai: skipping {item}"));
        }
        if self.bad_items > BAD_ITEMS_LOGGED {
            let more = self.bad_items - BAD_ITEMS_LOGGED;
            log.log(format_args!(
                "{peer}: skipped {more} more invalid hai (HSM requests) in the same message"
            ));
        }
        self.result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_long_message_leaves_the_event_loop() {
        let queue = |items| format!(r#"{{"command":"queue","hsm_action_items":[{}1]}}"#, "1,".repeat(items));
        assert!(matches!(Parsing::start(queue(1000).as_bytes()), Parsing::Done(_)));

        let Parsing::Running(thread) = Parsing::start(queue(100_000).as_bytes()) else { panic!("not moved") };
        let parsed = thread.await.unwrap();
        assert!(matches!(parsed.result, Ok(Message::Queue(_))));
        assert_eq!((parsed.bad_items, parsed.first_bad_items.len()), (100_001, BAD_ITEMS_LOGGED));
    }
}
