//! Installs the S3 server for the tests. Debian 12 has none that runs without a Ceph cluster.

use crate::process::{CommandExt, command, is_installed};
use crate::{Result, workspace};

/// Installs MinIO from conda-forge into `target/tools`, where the test harness finds it.
pub fn install() -> Result {
    let prefix = std::path::absolute(workspace::target_directory().join("tools"))?;
    if is_installed("minio") || prefix.join("bin/minio").exists() {
        return Ok(());
    }
    let Some(installer) = ["micromamba", "mamba", "conda"].into_iter().find(|name| is_installed(name)) else {
        println!("The S3 tests will be skipped. To run them, install minio or micromamba.");
        return Ok(());
    };
    println!("Installing minio-server ...");
    command(installer)
        .args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge", "--prefix"])
        .arg(prefix)
        .arg("minio-server")
        .read()
        .map(drop)
}
