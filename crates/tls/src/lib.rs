//! TLS for every connection of coordinatool.
//!
//! [`mover`] secures the mover protocol and needs no async runtime, so the `LD_PRELOAD` library can carry it.
//! The feature `runtime` adds `pki`: identities, roles and the endpoints of managers, agents and APIs. The
//! feature `certificates` adds issuing and parsing certificates; without it only pre-shared keys work.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![warn(unreachable_pub)]

pub mod external;
pub mod mover;
#[cfg(feature = "runtime")]
pub mod pki;
