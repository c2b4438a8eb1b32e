//! An archive destination in an S3 bucket. coordinatool-mover(8) describes its options, and
//! `docs/internals/archive-format.md` its objects.
//!
//! | layer | modules |
//! |---|---|
//! | operations | `destination`, `upload`, `multipart`, `download`, `parts`, `paths`, `trash`, `versions`, `bucket_test` |
//! | cold storage | `cold` |
//! | formats | [`settings`], [`credentials`], [`keys`], `metadata`, [`sparse`], `evidence`, `failure`, [`xml`] |
//! | requests | `client` (retries), `request` (signatures), `session` (timeouts), `transport` (connections), `tls` |
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![warn(unreachable_pub)]

mod bucket_test;
mod catalog_files;
mod client;
mod cold;
pub mod credentials;
mod destination;
mod displaced;
mod download;
mod evidence;
mod failure;
pub mod keys;
mod lifecycle;
mod metadata;
mod multipart;
mod parts;
mod paths;
mod request;
mod session;
pub mod settings;
pub mod sparse;
mod tls;
mod transport;
mod trash;
mod upload;
mod versions;
pub mod xml;

pub use bucket_test::{BucketTest, DamagedUpload};
pub use client::OpenError;
pub use destination::S3;
pub use tls::TlsError;
