//! Turns a blank device, or a new ZFS dataset, into a registered target. [`coordinatool_ha_model::file_system::format`] decides
//! whether that is safe.

use std::time::Duration;

use coordinatool_ha_model::file_system::format;
use coordinatool_ha_model::file_system::format::{
    Condition, Content, Format, FormatIntent, INDEX_IN_USE, Stage,
};
use coordinatool_ha_model::file_system::zfs::dataset;

use super::devices::Devices;
use super::step::Step;
use super::{Failure, TaskPaths, capture, zfs};
use crate::root::Root;
use crate::task::{format_intents, signature};

/// The programs needed to create a target.
const REQUIRED_PROGRAMS: [&str; 4] = ["blkid", "mkfs.lustre", "tunefs.lustre", "mount.lustre"];
const TUNEFS_TIMEOUT: Duration = Duration::from_secs(15);
/// Exit code of `tunefs.lustre` for a device without Lustre data (`ENODEV`; `main` in
/// `lustre/utils/mkfs_lustre.c`).
const NOT_FORMATTED: i32 = libc::ENODEV;

/// Determines how far the creation of a target has progressed.
pub(super) async fn examine(paths: &TaskPaths, wanted: &Format) -> Result<Condition, String> {
    // `zpool` does not respond during a failover. That says nothing about the device, so the manager must ask again.
    if !wanted.device.is_dataset() {
        zfs::disks_in_pools(&paths.root).await?;
    }

    match inspect(paths, wanted).await {
        Ok((content, intent)) => Ok(format::examine(wanted, &content, intent.as_ref())),
        // The pool may just be moving to another host, so the manager must ask again.
        Err(why) if wanted.device.is_dataset() => Err(why),
        Err(why) => Ok(Condition::Refused(why)),
    }
}

async fn inspect(paths: &TaskPaths, wanted: &Format) -> Result<(Content, Option<FormatIntent>), String> {
    let root = &paths.root;
    if wanted.device.is_dataset() {
        return zfs::dataset::inspect(root, wanted).await;
    }

    let path = &wanted.device.path;
    root.await_device(path, Duration::MAX);
    let in_pools = zfs::disks_in_pools(root).await?;
    let devices = Devices::read(root)?.with_pools(&in_pools);
    let block = devices.find(&wanted.device)?;
    if block.is_read_only {
        return Err(format!("{path} is read-only"));
    }
    REQUIRED_PROGRAMS.iter().try_for_each(|name| root.program(name).map(drop))?;
    let intent = format_intents::load(&paths.state, &wanted.device.serial)?;
    let in_use = devices.in_use(block);
    let (signature, is_empty) = match in_use {
        Some(_) => signature::inspect(root, path).await?,
        None => signature::inspect_afresh(root, path).await?,
    };
    let has_unknown_data = signature.is_none() && !is_empty;
    let may_be_ours = signature.is_some() && intent.is_some() && in_use.is_none();
    let has_mountdata = may_be_ours && has_mountdata(root, path).await?;
    let is_mounted = devices.is_mounted_on(block, &wanted.mountpoint);
    Ok((Content { signature, has_unknown_data, has_mountdata, in_use, is_mounted }, intent))
}

async fn has_mountdata(root: &Root, path: &str) -> Result<bool, String> {
    let printed = capture(root, "tunefs.lustre", &["--dryrun", path], TUNEFS_TIMEOUT).await?;
    // If the file was created but not yet written, `tunefs.lustre` only prints an error (`ldiskfs_read_ldd`
    // in `libmount_utils_ldiskfs.c`).
    match printed.code {
        _ if printed.errors.contains("CONFIGS/mountdata") => Ok(false),
        0 => Ok(true),
        NOT_FORMATTED => Ok(false),
        // Do not treat other errors as "unformatted": a transient error would cause a reformat.
        code => Err(format!("tunefs.lustre failed with exit code {code}: {}", printed.errors.trim())),
    }
}

/// Runs `mkfs.lustre`, unless that could destroy data.
pub(super) async fn format(step: &Step<'_>, wanted: &Format) -> Result<(), Failure> {
    let path = &wanted.device.path;
    let (content, intent) = inspect(step.paths, wanted).await?;
    let reformat = match format::examine(wanted, &content, intent.as_ref()) {
        Condition::Blank => None,
        Condition::Unused => Some("--reformat"),
        Condition::Formatted { .. } => {
            step.note(&format!("{path} is already formatted"));
            return Ok(());
        }
        Condition::Registered => {
            return Err(format!("refusing to format {path}: the target is in service").into());
        }
        Condition::Refused(why) => return Err(why.into()),
    };
    let [before, after] = FormatIntent::around_mkfs(wanted, &content, intent.as_ref());
    if wanted.device.is_dataset() {
        // The dataset and its intent are created together. `--reformat` destroys only this dataset.
        let own = dataset::mkfs_arguments(wanted, after.stage);
        let arguments = reformat.into_iter().chain(own.iter().chain([path]).map(String::as_str));
        return step.run("mkfs.lustre", &arguments.collect::<Vec<_>>()).await;
    }

    store(step, &before.format, before.stage).await?;
    let arguments = reformat.into_iter().chain(wanted.arguments.iter().chain([path]).map(String::as_str));
    step.run("mkfs.lustre", &arguments.collect::<Vec<_>>()).await?;
    if after == before { Ok(()) } else { store(step, &after.format, after.stage).await }
}

/// Mounts a newly formatted target for the first time, which registers it with the MGS.
pub(super) async fn first_mount(step: &Step<'_>, wanted: &Format) -> Result<(), Failure> {
    let path = wanted.device.path.as_str();
    let mountpoint = wanted.mountpoint.as_str();
    let (content, intent) = inspect(step.paths, wanted).await?;
    let tried = match format::examine(wanted, &content, intent.as_ref()) {
        Condition::Formatted { tried } => tried,
        Condition::Blank | Condition::Unused => return Err(format!("{path} is not formatted yet").into()),
        Condition::Registered => return Err(format!("{path} has already had its first mount").into()),
        Condition::Refused(why) => return Err(why.into()),
    };
    step.paths.root.make_mountpoint(mountpoint)?;
    store(step, wanted, Stage::Mounting).await?;
    let is_taken =
        |result: &Result<(), Failure>| result.as_ref().is_err_and(|it| it.code == Some(INDEX_IN_USE));
    let mount = async |extra_option: Option<&str>| {
        let options: Vec<&str> =
            wanted.mount_options.iter().map(String::as_str).chain(extra_option).collect();
        let options = options.join(",");
        let mut arguments = vec!["-t", "lustre"];
        if !options.is_empty() {
            arguments.extend(["-o", &options]);
        }
        arguments.extend([path, mountpoint]);
        step.run("mount", &arguments).await
    };
    let mut result = mount(None).await;
    if tried && is_taken(&result) {
        // The MGS accepts an index that it already has only with `writeconf`, and then rewrites the target's
        // log. For MDT0000 it drops all logs of the file system (`mgs_target_reg` in
        // `lustre/mgs/mgs_handler.c`), which is safe because no other target exists yet.
        step.note("the MGS already has this index from an earlier attempt; retrying with writeconf");
        result = mount(Some("writeconf")).await;
    }
    let before = intent.map_or(Stage::Formatting, |intent| intent.stage);
    let stage = if result.is_ok() { Stage::Mounted } else { before.after_failed_mount(is_taken(&result)) };
    let stored = store(step, wanted, stage).await;
    result.and(stored)
}

async fn store(step: &Step<'_>, format: &Format, stage: Stage) -> Result<(), Failure> {
    if format.device.is_dataset() {
        return zfs::dataset::store(step, format, stage).await;
    }
    Ok(format_intents::store(&step.paths.state, FormatIntent { format: format.clone(), stage })?)
}
