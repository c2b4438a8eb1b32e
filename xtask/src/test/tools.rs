//! Installs the tools of the tests that Debian 12 has no package for. They go into the build directory.

use super::axe;
use crate::{Result, conda, pip};

const MINIO: conda::Tool =
    conda::Tool { program: "minio", package: "minio-server", version: "2025.01.20.14.49.07" };
const SEAWEED_FS: conda::Tool = conda::Tool { program: "weed", package: "seaweedfs", version: "4.18" };

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tool {
    /// The accessibility checker.
    Axe,
    /// An S3 server.
    Minio,
    /// The generator of API clients.
    OpenApiClient,
    /// A second S3 server.
    SeaweedFs,
}

impl Tool {
    pub fn install(self) -> Result {
        match self {
            Self::Axe => axe::install(),
            Self::Minio => install_s3_server(MINIO),
            Self::SeaweedFs => install_s3_server(SEAWEED_FS),
            // `tests/harness/src/openapi.rs` names this directory.
            Self::OpenApiClient => {
                pip::install("openapi-client", &["openapi-python-client==0.29.1", "jsonschema==4.26.0"])
                    .map(drop)
            }
        }
    }
}

/// If the installation fails, the other tests can still run. The S3 tests then report themselves as skipped.
fn install_s3_server(server: conda::Tool) -> Result {
    if let Err(error) = conda::install(&[server]) {
        eprintln!("warning: S3 tests will be skipped: {error}");
    }
    Ok(())
}
