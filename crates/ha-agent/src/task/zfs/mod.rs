//! Tasks on ZFS pools and datasets. [`coordinatool_ha_model::file_system::zfs`] decides what is safe.

pub(super) mod dataset;
pub(super) mod members;
pub(super) mod pool;

use std::time::Duration;

use coordinatool_ha_model::file_system::zfs::imports::{self, Imports};

use super::devices::PoolDisk;
use super::{CaptureError, capture};
use crate::pools;
use crate::root::Root;

/// `zpool` and `zfs` wait while any pool is being imported.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// The failure of a read-only `zpool` or `zfs` command.
#[derive(Debug, thiserror::Error)]
pub(super) enum ZfsError {
    #[error(transparent)]
    NotRun(#[from] CaptureError),
    #[error("`{command}` failed: {errors}")]
    Failed { command: String, errors: String },
    #[error("cannot parse the output of `zpool list`")]
    UnexpectedOutput,
}

/// Returns the hostid and the imported pools.
pub(super) async fn imports(root: &Root) -> Result<Imports, ZfsError> {
    let Ok(hostid) = pools::hostid(root) else {
        return Ok(Imports::default());
    };

    let output = read(root, "zpool", &imports::LIST_POOLS).await?;
    let pools = imports::parse_pools(&output).ok_or(ZfsError::UnexpectedOutput)?;
    Ok(Imports { hostid, pools })
}

/// Returns the disks of the imported pools. The kernel shows neither a mount nor a holder for such a disk,
/// and `blkid` may not recognize a cache or spare disk.
pub(super) async fn disks_of_imported_pools(root: &Root) -> Result<Vec<PoolDisk>, ZfsError> {
    let pools = pools::imported(root);
    if pools.is_empty() {
        return Ok(Vec::new());
    }

    let output = read(root, "zpool", &imports::LIST_DISKS).await?;
    let disks = imports::parse_disks(&output, &pools);
    Ok(disks
        .into_iter()
        .map(|(pool, path)| PoolDisk { pool: pool.to_owned(), path: path.to_owned() })
        .collect())
}

/// Runs a read-only command that must succeed, and returns its output.
async fn read(root: &Root, program: &str, arguments: &[&str]) -> Result<String, ZfsError> {
    let printed = capture(root, program, arguments, READ_TIMEOUT).await?;
    if printed.code != 0 {
        return Err(ZfsError::Failed {
            command: format!("{program} {}", arguments.join(" ")),
            errors: printed.errors.trim().to_owned(),
        });
    }
    Ok(printed.output)
}
