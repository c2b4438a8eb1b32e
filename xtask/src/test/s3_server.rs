//! Installs the S3 servers for the tests. Debian 12 has none that runs without a Ceph cluster.

use crate::conda::{self, Tool};

const SERVERS: [Tool; 2] = [
    Tool { program: "minio", package: "minio-server", version: "2025.01.20.14.49.07" },
    Tool { program: "weed", package: "seaweedfs", version: "4.18" },
];

/// Installs the servers into `target/tools`, where the test harness finds them. If that fails, the other tests
/// can still run, and the S3 tests report themselves as skipped.
pub fn install() {
    if let Err(error) = conda::install(&SERVERS) {
        eprintln!("warning: S3 tests will be skipped: {error}");
    }
}
