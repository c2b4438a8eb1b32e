//! coordinatool: a Lustre HSM coordinator in user space, and high availability for Lustre servers.
//!
//! This package holds the programs. Their code is in the internal crates below `crates/`, which `docs/internals/architecture.md`
//! describes.
//!
//! # As a library
//!
//! The supported interfaces are the programs, the HTTP API (`docs/reference/api.md`) and the mover protocol. This library re-exports
//! the Rust names of earlier releases. They stay importable, but their behaviour can change in any version. The crate
//! `lustreapi-sys` provides the formats of Lustre's HSM interface and can be used on its own.
//!
//! Without default features, the library has [`wire`], [`shim`], [`config`] and [`hsm`].

#[cfg(feature = "hsm-daemon")]
mod dispatch;
// Keep each small module in this file on one line, which makes it easier to compare with the list of
// exported names.
#[rustfmt::skip]
mod released;

pub use coordinatool_base::VERSION;
#[cfg(feature = "hsm-daemon")]
pub use released::server::api;
pub use released::*;
