//! The redis store. It uses the two hashes of the C coordinatool, and separate keys for data that the C
//! version does not support.

pub mod batch;
mod catch_up;
mod commands;
pub mod durability;
mod in_flight;
pub mod link;
pub mod message;
pub mod meta;
pub mod names;
mod read_only_start;
mod recovery;
mod replay;
mod requests;
pub mod resp;
mod scan;
pub mod spill;
mod store;
pub mod transaction;
pub mod values;

pub use link::{Server, nobody_listens};
pub use message::RedisError;
pub use names::{C_NAMESPACE, check_namespace};
pub use store::{Options, RedisStore};
