//! What a server tells of its devices and of the Lustre on it.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_model::file_system::device::{Device, Survey};
use tokio::sync::Semaphore;

use super::ask;
use super::devices::Devices;
use crate::root::Root;
use crate::task::signature;

/// So many devices are read at once.
const AT_ONCE: usize = 16;
/// Time for `lctl`.
const PATIENCE: Duration = Duration::from_secs(5);

/// Opens devices only for their `signatures`.
pub(super) async fn survey(root: &Root, signatures: bool) -> Result<Survey, String> {
    let all = Devices::read(root)?;
    let mut devices = all.listed();
    if signatures {
        root.program("blkid")?;
        read_signatures(root, &mut devices).await?;
    }
    let (nids, version) =
        tokio::join!(lctl(root, &["list_nids"]), lctl(root, &["get_param", "-n", "version"]));
    // Before Lustre 2.8 it is `lustre: 2.7.0`, with further lines.
    let version = version.first().map(|line| line.trim_start_matches("lustre: ").to_owned());
    Ok(Survey { devices, targets: all.targets(), nids, version })
}

async fn read_signatures(root: &Root, devices: &mut [Device]) -> Result<(), String> {
    let turns = Arc::new(Semaphore::new(AT_ONCE));
    let begin = |device: &Device| {
        let root = root.clone();
        let path = device.path.clone();
        let turns = Arc::clone(&turns);
        tokio::spawn(async move {
            let _turn = turns.acquire().await;
            signature::describe(&root, &path).await
        })
    };
    let readings: Vec<_> = devices.iter().map(begin).collect();
    for (device, reading) in devices.iter_mut().zip(readings) {
        device.signature = reading.await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// The lines that it prints; none where Lustre is not installed or not loaded.
async fn lctl(root: &Root, arguments: &[&str]) -> Vec<String> {
    let printed = ask(root, "lctl", arguments, PATIENCE).await.ok().filter(|printed| printed.code == 0);
    printed.iter().flat_map(|printed| printed.output.lines()).map(|line| line.trim().to_owned()).collect()
}
