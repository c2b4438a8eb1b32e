//! The command lines, as clap parses them. Nothing here runs a command or prints.

mod cert;
mod common;
mod config;
mod discover;
mod fs;
mod ha;
pub mod halo;
mod import;
mod job;
mod param;
mod storage;

pub use self::cert::*;
pub use self::common::*;
pub use self::config::*;
pub use self::discover::*;
pub use self::fs::*;
pub use self::ha::*;
pub use self::import::*;
pub use self::job::*;
pub use self::param::*;
pub use self::storage::*;
