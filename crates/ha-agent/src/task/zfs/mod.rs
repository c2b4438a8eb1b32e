//! Tasks on ZFS pools and datasets. [`coordinatool_ha_model::file_system::zfs`] decides what is safe.

pub(super) mod dataset;
pub(super) mod members;
pub(super) mod pool;

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_ha_api::file_system::device::Signature;
use coordinatool_ha_model::file_system::zfs::creation::MEMBER_SIGNATURE;
use coordinatool_ha_model::file_system::zfs::imports::{self, Imports};

use super::devices::PoolDisk;
use super::{CaptureError, capture, survey};
use crate::pools;
use crate::root::Root;

/// The timeout for a read-only `zpool` or `zfs` command. These commands block while any pool is being
/// imported.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout for finding out which machines have imported the pools. The sum of this timeout and
/// `READ_TIMEOUT` is below the timeout of a query.
const OWNERS_TIMEOUT: Duration = Duration::from_secs(8);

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
    Ok(Imports { hostid, pools, owners: BTreeMap::new() })
}

/// Like [`imports()`], but also finds which machine has imported each of the `pools` that is not imported
/// here. This owner only improves a message, so it is omitted if the pool's disks cannot be read in time.
pub(super) async fn imports_and_owners(root: &Root, mut pools: Vec<String>) -> Result<Imports, ZfsError> {
    let mut imports = imports(root).await?;
    pools.retain(|pool| !imports.pools.contains_key(pool));
    if !pools.is_empty() {
        imports.owners = tokio::time::timeout(OWNERS_TIMEOUT, owners(root, pools)).await.unwrap_or_default();
    }
    Ok(imports)
}

/// Reads the label on one disk of each pool. Unlike the output of `zpool import`, the label names the machine
/// that has imported the pool even if `multihost` is off.
async fn owners(root: &Root, mut pools: Vec<String>) -> BTreeMap<String, String> {
    let mut owners = BTreeMap::new();
    let Ok(detailed) = survey::survey_without_pools(root, true).await else { return owners };

    for device in detailed.survey.devices {
        let Some(Signature { kind, label: pool }) = device.signature else { continue };
        if kind != MEMBER_SIGNATURE || !pools.contains(&pool) {
            continue;
        }

        if let Ok(label) = read(root, "zdb", &["-l", &device.path]).await {
            pools.retain(|other| *other != pool);
            owners.extend(imports::parse_owner(&label).map(|owner| (pool, owner)));
        }
    }
    owners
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
