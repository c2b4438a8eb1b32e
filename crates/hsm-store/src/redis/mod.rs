//! The redis store. It uses the two hashes of the C coordinatool, and separate keys for data that the C
//! version does not support.

mod address;
pub mod batch;
mod catch_up;
mod commands;
mod connect_error;
mod dial;
pub mod durability;
mod endpoint;
pub mod error;
mod eviction;
mod exchange;
mod group_faults;
mod in_flight;
mod lease;
pub mod link;
mod link_threads;
pub mod meta;
pub mod names;
mod promotion;
mod read_only_start;
mod recovery;
pub mod released;
mod replay;
mod requests;
mod scan;
mod sentinel;
mod spare_thread;
pub mod spill;
mod store;
mod term;
mod tls;
pub mod values;

pub use address::{Address, Url, UrlError};
pub use connect_error::ConnectError;
pub use dial::Login;
pub use endpoint::{Access, Endpoint, Server};
pub use error::{RedisError, nobody_listens};
pub use exchange::run_pipeline;
pub use lease::{LeaseClient, LeaseError};
pub use names::{C_NAMESPACE, NamespaceError, validate_namespace};
pub use promotion::{MasterLoss, PromotionWait};
pub use sentinel::SentinelSettings;
pub use store::{Options, RedisStore};
pub use tls::{TlsFileError, TlsFiles};
