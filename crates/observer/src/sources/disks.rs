//! The `disks` source: the I/O counters of the block device under each ldiskfs target, and the state of the
//! pool under each ZFS target.
//!
//! It reads only values that the kernel keeps in memory. It therefore still identifies a hung disk when that
//! disk blocks the `targets` source.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use coordinatool_observer_api::disks::{Disk, Disks, PoolActivity};
use coordinatool_system::process_stat::{ProcessStat, ProcessState};
use serde_json::{Value, json};

use crate::formats::block_stat;
use crate::formats::txgs;
use crate::parameters::Parameters;

/// Returns the JSON of this source. It has no metrics, because node_exporter exports the same counters.
pub(crate) fn read(parameters: &Parameters, root: &Path) -> Value {
    let targets = parameters.names("osd-ldiskfs");
    let disks: BTreeMap<_, _> =
        targets.iter().filter_map(|target| Some((target.clone(), disk(parameters, root, target)?))).collect();

    let targets = parameters.names("osd-zfs");
    let pools: BTreeMap<_, _> =
        targets.iter().filter_map(|target| Some((target.clone(), pool(parameters, root, target)?))).collect();
    // Only `zpool` can tell which devices belong to a pool. The `storage` source has that list.
    let devices = if pools.is_empty() { BTreeMap::new() } else { used_devices(parameters, root) };

    json!(Disks { disks, pools, devices })
}

fn pool(parameters: &Parameters, root: &Path, target: &str) -> Option<PoolActivity> {
    let dataset = parameters.text(&format!("osd-zfs/{target}/mntdev"))?;
    let name = dataset.trim().split('/').next()?;
    let directory = root.join("proc/spl/kstat/zfs").join(name);
    Some(PoolActivity {
        name: name.to_owned(),
        state: text(parameters, &directory.join("state")).map(|state| state.trim().to_owned()),
        syncing_txg: text(parameters, &directory.join("txgs")).and_then(|text| txgs::syncing(&text)),
    })
}

/// Returns the counters of all block devices and partitions that have had I/O, by kernel name.
fn used_devices(parameters: &Parameters, root: &Path) -> BTreeMap<String, Disk> {
    let mut devices = BTreeMap::new();
    for directory in paths_in(parameters, &root.join("sys/class/block")) {
        if let Some(counters) =
            text(parameters, &directory.join("stat")).as_deref().and_then(block_stat::parse)
            && (counters.completed > 0 || counters.in_flight > 0)
            && let Some(name) = directory.file_name()
        {
            devices.insert(name.to_string_lossy().into_owned(), counters);
        }
    }
    devices
}

fn text(parameters: &Parameters, path: &Path) -> Option<String> {
    fs::read_to_string(path).inspect_err(|error| parameters.note_read_error(path, error)).ok()
}

fn paths_in(parameters: &Parameters, directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    paths.inspect_err(|error| parameters.note_read_error(directory, error)).unwrap_or_default()
}

fn disk(parameters: &Parameters, root: &Path, target: &str) -> Option<Disk> {
    let device = parameters.text(&format!("osd-ldiskfs/{target}/mntdev"))?;
    let name = kernel_name(parameters, root, device.trim())?;
    let stat = text(parameters, &root.join(format!("sys/class/block/{name}/stat")))?;
    Some(Disk { journal_blocked: is_journal_blocked(root, &name), ..block_stat::parse(&stat)? })
}

/// Returns a name such as `dm-3` for a path such as `/dev/mapper/ost0`.
fn kernel_name(parameters: &Parameters, root: &Path, device: &str) -> Option<String> {
    // Without udev, the entries of /dev/mapper are device nodes instead of links.
    let path = if let Some(mapped) = device.strip_prefix("/dev/mapper/") {
        let mut devices = paths_in(parameters, &root.join("sys/block")).into_iter();
        devices
            .find(|path| fs::read_to_string(path.join("dm/name")).is_ok_and(|name| name.trim() == mapped))?
    } else {
        let path = root.join(device.trim_start_matches('/'));
        path.canonicalize().unwrap_or(path)
    };
    Some(path.file_name()?.to_str()?.to_owned())
}

/// Returns whether the journal thread is in uninterruptible sleep. This reveals I/O that a suspended device
/// mapper device holds back. The block statistics do not count such I/O as in flight.
fn is_journal_blocked(root: &Path, device: &str) -> Option<bool> {
    let task = fs::read_to_string(root.join(format!("sys/fs/ldiskfs/{device}/journal_task"))).ok()?;
    let pid: u32 = task.trim().parse().ok()?;
    let stat = fs::read(root.join(format!("proc/{pid}/stat"))).ok()?;
    Some(ProcessStat::parse(&stat)?.state == ProcessState::Blocked)
}
