//! Message framing: a 4-byte big-endian length, followed by that many bytes of JSON.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// The longest frame that is accepted, in bytes.
pub const MAX_FRAME: usize = 1 << 20;

/// An error after which a stream of frames cannot be read any further.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame is longer than [`MAX_FRAME`].
    #[error("message is too long: {0} bytes, and the limit is {MAX_FRAME}")]
    TooLong(usize),
    /// The frame does not contain a valid message.
    #[error("invalid protocol message: {0}")]
    Malformed(String),
}

/// Encodes a message as a frame.
///
/// # Errors
/// Fails if the message is longer than [`MAX_FRAME`].
pub fn encode<T: Serialize>(message: &T) -> Result<Vec<u8>, FrameError> {
    // Reserve enough capacity for a typical `AgentOperation`.
    let mut bytes = Vec::with_capacity(512);
    bytes.resize(4, 0);
    serde_json::to_writer(&mut bytes, message).map_err(|error| FrameError::Malformed(error.to_string()))?;
    let length = bytes.len() - 4;
    if length > MAX_FRAME {
        return Err(FrameError::TooLong(length));
    }
    bytes[..4].copy_from_slice(&(length as u32).to_be_bytes());
    Ok(bytes)
}

/// Reassembles frames from a byte stream.
#[derive(Debug, Default)]
pub struct Decoder {
    buffer: Vec<u8>,
    start: usize,
}

impl Decoder {
    /// Appends received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        if self.start > 0 {
            self.buffer.drain(..self.start);
            self.start = 0;
        }
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns whether all received bytes have been decoded.
    pub fn is_empty(&self) -> bool {
        self.start == self.buffer.len()
    }

    /// Returns the next message, or `None` if it is incomplete.
    ///
    /// # Errors
    /// Fails on an oversized or malformed frame, after which the stream is unusable.
    pub fn pop<T: DeserializeOwned>(&mut self) -> Result<Option<T>, FrameError> {
        let bytes = &self.buffer[self.start..];
        let Some((head, rest)) = bytes.split_first_chunk::<4>() else { return Ok(None) };
        let length = u32::from_be_bytes(*head) as usize;
        if length > MAX_FRAME {
            return Err(FrameError::TooLong(length));
        }
        let Some(body) = rest.get(..length) else { return Ok(None) };
        let message =
            serde_json::from_slice(body).map_err(|error| FrameError::Malformed(error.to_string()))?;
        self.start += 4 + length;
        // Free the buffer, because a manager has one decoder per server.
        if self.is_empty() {
            *self = Self::default();
        }
        Ok(Some(message))
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_ha_api::ids::Epoch;

    use super::*;
    use crate::protocol::{FromAgent, Seal, ToAgent};

    #[test]
    fn a_batch_is_one_more_field_of_a_seal() {
        let seal = Seal { epoch: Epoch(2), takeover: false };
        for (message, text) in [
            (ToAgent::Seal(seal.clone()), r#"{"type":"seal","epoch":2,"takeover":false}"#),
            (
                ToAgent::SealWithBatch { seal, batch: Some(7) },
                r#"{"type":"seal","epoch":2,"takeover":false,"batch":7}"#,
            ),
        ] {
            assert_eq!(encode(&message).unwrap()[4..], *text.as_bytes());
            assert_eq!(serde_json::from_str::<ToAgent>(text).unwrap(), message);
        }
    }

    #[test]
    fn frames_arrive_in_any_pieces() {
        let messages = [ToAgent::Acknowledge { number: 1 }, ToAgent::Forget { orders: vec![] }];
        let bytes: Vec<u8> = messages.iter().flat_map(|message| encode(message).unwrap()).collect();
        for size in 1..bytes.len() {
            let mut decoder = Decoder::default();
            let mut found = Vec::new();
            for piece in bytes.chunks(size) {
                decoder.push(piece);
                while let Some(message) = decoder.pop::<ToAgent>().unwrap() {
                    found.push(message);
                }
            }
            assert_eq!(found, messages, "in pieces of {size}");
        }
    }

    #[test]
    fn broken_streams_are_refused() {
        let mut decoder = Decoder::default();
        decoder.push(&[0xff; 8]);
        assert_eq!(decoder.pop::<FromAgent>(), Err(FrameError::TooLong(0xffff_ffff)));
        let mut decoder = Decoder::default();
        decoder.push(&[0, 0, 0, 2, b'{', b'}']);
        assert!(matches!(decoder.pop::<FromAgent>(), Err(FrameError::Malformed(_))));
    }
}
