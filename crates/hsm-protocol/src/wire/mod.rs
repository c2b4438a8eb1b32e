//! Encoding of the mover protocol: JSON objects over TCP with no separator, compatible with the C
//! coordinatool.
//!
//! - [`decoder`] splits a byte stream into objects.
//! - [`request`] and [`reply`] implement the daemon's side; [`client`] implements the side of movers and the
//!   command line.
//! - [`item`] encodes an HSM request inside messages and stores.
//! - [`outbox`] holds outgoing data until its commit is durable.
//! - [`layout`] formats JSON as jansson, the C coordinatool's JSON library, does.
//!
//! Our extensions are optional members, announced in `ehlo` as `"coordinatool": {"version": 1, "binary_data":
//! true, "lease": true}`. This module does no I/O.

pub mod client;
pub mod decoder;
pub mod fast_path;
pub mod item;
pub mod layout;
pub mod outbox;
pub mod reply;
pub mod request;
mod scan;
mod value;

pub use client::{Failure, ReceivedList, ReplyError, ServerMessage, parse_reply};
pub use decoder::{DecodeError, Decoder, Limits};
pub use item::{Accept, ItemError, ItemStyle, parse_item, write_item};
pub use reply::{write_reply, write_work};
pub use request::{RequestError, next_known, parse_message, parse_message_with};

/// Version of our protocol extensions.
pub const EXTENSION_VERSION: i64 = 1;
