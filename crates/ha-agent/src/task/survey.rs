//! Collects a server's block devices, mounted targets, NIDs and Lustre version.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::error::Result;
use coordinatool_ha_api::file_system::device::{Device, Survey};
use coordinatool_ha_model::file_system::device::DetailedSurvey;
use tokio::sync::Semaphore;

use super::devices::Devices;
use super::{capture, zfs};
use crate::root::Root;
use crate::task::signature;

const MAX_CONCURRENT_READS: usize = 16;
const LCTL_TIMEOUT: Duration = Duration::from_secs(5);

/// Surveys this server. Devices are opened only if `signatures` is set.
pub(super) async fn survey(root: &Root, signatures: bool) -> Result<DetailedSurvey> {
    let pool_disks = zfs::disks_of_imported_pools(root).await?;
    describe(root, Devices::read(root)?.with_pools(&pool_disks), signatures).await
}

/// Like [`survey`], but does not run `zpool`, which waits while any pool is being imported. The disks of
/// pools then appear unused, so the result must not be used to decide whether a device may be written to.
pub(super) async fn survey_without_pools(root: &Root, signatures: bool) -> Result<DetailedSurvey> {
    describe(root, Devices::read(root)?, signatures).await
}

async fn describe(root: &Root, all: Devices<'_>, signatures: bool) -> Result<DetailedSurvey> {
    let mut devices = all.listed();
    if signatures {
        root.program("blkid")?;
        read_signatures(root, &mut devices).await?;
    }

    let (nids, version) =
        tokio::join!(lctl(root, &["list_nids"]), lctl(root, &["get_param", "-n", "version"]));
    // Before Lustre 2.8, the output is `lustre: 2.7.0` followed by more lines.
    let version = version.first().map(|line| line.trim_start_matches("lustre: ").to_owned());
    let survey = Survey { devices, targets: all.targets(), nids, version };
    Ok(DetailedSurvey { survey, mount_options: Some(all.target_mount_options()) })
}

async fn read_signatures(root: &Root, devices: &mut [Device]) -> Result {
    let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_READS));
    let mut readings = Vec::new();
    for device in &*devices {
        let root = root.clone();
        let path = device.path.clone();
        let permits = Arc::clone(&permits);
        readings.push(tokio::spawn(async move {
            let _permit = permits.acquire().await;
            signature::describe(&root, &path).await
        }));
    }

    for (device, reading) in devices.iter_mut().zip(readings) {
        device.signature = reading.await?;
    }
    Ok(())
}

/// Returns the output lines of `lctl`, or no lines if Lustre is not installed or not loaded.
async fn lctl(root: &Root, arguments: &[&str]) -> Vec<String> {
    match capture(root, "lctl", arguments, LCTL_TIMEOUT).await {
        Ok(printed) if printed.code == 0 => {
            printed.output.lines().map(|line| line.trim().to_owned()).collect()
        }
        _ => Vec::new(),
    }
}
