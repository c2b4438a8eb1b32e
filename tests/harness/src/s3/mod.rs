//! A real S3 server on loopback, and a proxy that injects faults.

mod proxy;
mod server;

pub use proxy::{Fault, Proxy};
pub use server::{ACCESS_KEY, BUCKET, S3Server, SECRET_KEY};
