//! Parses the messages that the fast path does not cover. A long one is parsed on another thread, because that can
//! take seconds, in which the event loop would serve no other peer.

use coordinatool_hsm_protocol::message::Message;
use coordinatool_hsm_protocol::wire::decoder::DecodeError;
use coordinatool_hsm_protocol::wire::{Decoder, RequestError, parse_message_with};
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
    /// Returns `None` if the decoder has no complete message.
    pub(super) fn start(decoder: &mut Decoder) -> Result<Option<Self>, DecodeError> {
        let Some(object) = decoder.next_object()? else { return Ok(None) };
        let length = object.len();
        if length <= MAX_INLINE_BYTES {
            return Ok(Some(Self::Done(ParsedMessage::of(object))));
        }

        let object = decoder.take_last_object(length);
        Ok(Some(Self::Running(tokio::task::spawn_blocking(move || ParsedMessage::of(&object)))))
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
    use coordinatool_hsm_protocol::wire::Limits;

    use super::*;

    #[tokio::test]
    async fn only_a_long_message_leaves_the_event_loop() {
        let queue = |items| format!(r#"{{"command":"queue","hsm_action_items":[{}1]}}"#, "1,".repeat(items));
        let mut decoder = Decoder::new(Limits::default());
        decoder.push([queue(1000), queue(100_000), queue(1)].join("\n").as_bytes());
        let mut next = || Parsing::start(&mut decoder).unwrap();

        assert!(matches!(next(), Some(Parsing::Done(ParsedMessage { bad_items: 1001, .. }))));
        let Some(Parsing::Running(thread)) = next() else { panic!("the long message was parsed inline") };
        assert!(matches!(next(), Some(Parsing::Done(ParsedMessage { bad_items: 2, .. }))));
        assert!(next().is_none());

        let parsed = thread.await.unwrap();
        assert!(matches!(parsed.result, Ok(Message::Queue(_))));
        assert_eq!((parsed.bad_items, parsed.first_bad_items.len()), (100_001, BAD_ITEMS_LOGGED));
    }
}
