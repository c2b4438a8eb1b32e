//! A real S3 server on loopback, and a proxy that injects faults.

mod ceph;
mod cold;
mod product;
mod proxy;
mod server;

pub use cold::ColdClass;
pub use product::Product;
pub use proxy::{Fault, Proxy};
pub use server::{ACCESS_KEY, BUCKET, DOMAIN, KMS_KEY, S3Server, SECRET_KEY};
