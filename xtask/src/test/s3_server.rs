//! Installs the S3 server for the tests. Debian 12 has none that runs without a Ceph cluster.

use crate::Result;
use crate::conda::{self, Tool};

const MINIO: Tool = Tool { program: "minio", package: "minio-server", version: "2025.01.20.14.49.07" };

/// Installs MinIO into `target/tools`, where the test harness finds it. If that fails, the other tests can
/// still run, and the S3 tests report themselves as skipped.
pub fn install() -> Result {
    if let Err(error) = conda::install(&[MINIO]) {
        eprintln!("warning: the S3 tests will be skipped: {error}");
    }
    Ok(())
}
