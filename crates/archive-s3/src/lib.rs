//! An archive destination in an S3 bucket. `docs/hsm/s3.md` describes its options and its objects.
//!
//! | layer | modules |
//! |---|---|
//! | operations | `destination`, `upload`, `multipart`, `download`, `parts`, `trash` |
//! | formats | [`settings`], [`credentials`], [`keys`], `metadata`, `failure` |
//! | requests | `client` (retries), `session` (timeouts), `transport` (connections) |
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

mod client;
pub mod credentials;
mod destination;
mod download;
mod failure;
pub mod keys;
mod metadata;
mod multipart;
mod parts;
mod session;
pub mod settings;
mod transport;
mod trash;
mod upload;

pub use destination::S3;
