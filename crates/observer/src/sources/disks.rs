//! The `disks` source: the I/O counters of the block device under each ldiskfs target.
//!
//! It reads only values that the kernel keeps in memory. It therefore still identifies a hung disk when that
//! disk blocks the `targets` source.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::Serialize;
use serde_json::{Value, json};

use crate::formats::block_stat::{self, BlockStat};
use crate::parameters::Parameters;

#[derive(Debug, Serialize)]
struct Disk {
    #[serde(flatten)]
    counters: BlockStat,
    journal_blocked: Option<bool>,
}

/// Returns the JSON of this source. It has no metrics, because node_exporter exports the same counters.
pub(crate) fn read(parameters: &Parameters, root: &Path) -> Value {
    let targets = parameters.names("osd-ldiskfs");
    let disks: BTreeMap<_, _> =
        targets.iter().filter_map(|target| Some((target, disk(parameters, root, target)?))).collect();
    json!({ "disks": disks })
}

fn disk(parameters: &Parameters, root: &Path, target: &str) -> Option<Disk> {
    let device = parameters.text(&format!("osd-ldiskfs/{target}/mntdev"))?;
    let name = kernel_name(root, device.trim())?;
    let stat = fs::read_to_string(root.join(format!("sys/class/block/{name}/stat"))).ok()?;
    Some(Disk { counters: block_stat::parse(&stat)?, journal_blocked: is_journal_blocked(root, &name) })
}

/// Returns a name such as `dm-3` for a path such as `/dev/mapper/ost0`.
fn kernel_name(root: &Path, device: &str) -> Option<String> {
    // Without udev, the entries of /dev/mapper are device nodes instead of links.
    let path = if let Some(mapped) = device.strip_prefix("/dev/mapper/") {
        let mut devices = fs::read_dir(root.join("sys/block")).ok()?.flatten().map(|entry| entry.path());
        devices
            .find(|path| fs::read_to_string(path.join("dm/name")).is_ok_and(|name| name.trim() == mapped))?
    } else {
        let path = root.join(device.trim_start_matches('/'));
        path.canonicalize().unwrap_or(path)
    };
    Some(path.file_name()?.to_str()?.to_owned())
}

/// Returns whether the journal thread is in uninterruptible sleep. This reveals I/O that a suspended device
/// mapper device holds back, which does not count as in flight.
fn is_journal_blocked(root: &Path, device: &str) -> Option<bool> {
    let task = fs::read_to_string(root.join(format!("sys/fs/ldiskfs/{device}/journal_task"))).ok()?;
    let pid: u32 = task.trim().parse().ok()?;
    let stat = fs::read_to_string(root.join(format!("proc/{pid}/stat"))).ok()?;
    Some(stat.rsplit_once(") ")?.1.starts_with('D'))
}
