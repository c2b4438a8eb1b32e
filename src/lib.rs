//! coordinatool: a Lustre HSM coordinator in user space.
//!
//! The parts that decide ([`hsm`], [`shim`], [`wire`]'s codec and [`store`]'s recovery) are state machines without I/O,
//! clocks or threads; the parts that touch the world ([`mod@server`], [`lustre`], [`client`]) carry out what they say. `docs/development.md`
//! draws the picture.
//!
//! # As a library
//!
//! What is offered are the programs, the HTTP API (`docs/api.md`) and the protocol of movers. This crate is there for
//! them and for their tests: names that can be imported stay importable, but what they do may change with every
//! version. For the formats of Lustre's HSM interface there is the crate `lustreapi-sys`, which stands alone.
//!
//! Without default features there is what the `LD_PRELOAD` library shares with the daemon: [`wire`], [`shim`] and the
//! types of [`hsm`].

// What only the HA role calls is left over without it.
#![cfg_attr(all(feature = "hsm-daemon", not(feature = "daemon")), allow(dead_code))]

#[cfg(any(feature = "ha", feature = "hsm-daemon"))]
pub mod commit;
pub mod config;
pub mod hsm;
pub mod json;
pub mod shim;
pub mod time;
pub mod wire;
pub mod wwid;

/// The version, and where it is known the commit: `0.1.0 (1234567890ab)`. What programs read has the version alone.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), env!("COORDINATOOL_COMMIT_SHOWN"));

#[cfg(feature = "ha")]
pub mod ha;
#[cfg(feature = "secure")]
pub mod security;
#[cfg(feature = "tls-psk")]
pub mod tls;

#[cfg(feature = "agent")]
pub mod agent;
#[cfg(feature = "hsm-daemon")]
pub use server::api;
#[cfg(any(feature = "hsm-daemon", feature = "hsm-client", feature = "sim"))]
pub mod lustre;
#[cfg(any(feature = "hsm-daemon", feature = "hsm-client"))]
pub mod ops;
#[cfg(feature = "hsm-daemon")]
pub mod server;
#[cfg(any(feature = "hsm-daemon", feature = "sim"))]
pub mod store;
#[cfg(any(feature = "hsm-daemon", feature = "agent", feature = "hsm-client"))]
pub mod system;

#[cfg(feature = "hsm-client")]
pub mod client;
#[cfg(feature = "sim")]
pub mod sim;
