//! Turns a blank device, or a new ZFS dataset, into a registered target.
//! [`coordinatool_ha_model::file_system::format`] decides whether that is safe.
//!
//! The *intent* is this agent's stored record of a format. Its *stage* shows how far the format and the first
//! mount have come. A *signature* is the mark of a file system or other known content on a device.

use std::time::Duration;

use coordinatool_base::error::{Error, Result};
use coordinatool_ha_model::file_system::format;
use coordinatool_ha_model::file_system::format::{
    Condition, Content, Format, FormatIntent, INDEX_IN_USE, Stage,
};
use coordinatool_ha_model::file_system::zfs::dataset;

use super::devices::{Devices, PoolDisk};
use super::signature::Inspection;
use super::step::{Step, StepError};
use super::{TaskPaths, capture, zfs};
use crate::local_storage::mount_table;
use crate::root::Root;
use crate::task::{format_intents, signature};

/// The programs needed to create a target.
const REQUIRED_PROGRAMS: [&str; 4] = ["blkid", "mkfs.lustre", "tunefs.lustre", "mount.lustre"];
const TUNEFS_TIMEOUT: Duration = Duration::from_secs(15);
/// Exit code of `tunefs.lustre` for a device without Lustre data (`ENODEV`; `main` in
/// `lustre/utils/mkfs_lustre.c`).
const NOT_FORMATTED: i32 = libc::ENODEV;

/// The reason why the content of a target's device is unknown.
#[derive(Debug, thiserror::Error)]
pub(super) enum InspectError {
    /// ZFS does not respond, as happens during a failover, or the dataset's pool may be moving to another
    /// host. In both cases, the error shows nothing about the device.
    #[error(transparent)]
    ZfsUnavailable(Error),
    /// The block device is missing, read-only or unreadable, or this host cannot format it.
    #[error(transparent)]
    Unusable(Error),
}

/// Determines how far the creation of a target has progressed. If this returns an error, the manager repeats
/// the query. If this returns [`Condition::Refused`], the job fails.
pub(super) async fn examine(paths: &TaskPaths, wanted: &Format) -> Result<Condition, InspectError> {
    match inspect(paths, wanted).await {
        Ok((content, intent)) => Ok(format::examine(wanted, &content, intent.as_ref())),
        Err(InspectError::Unusable(error)) => Ok(Condition::Refused(error.to_string())),
        Err(error @ InspectError::ZfsUnavailable(_)) => Err(error),
    }
}

async fn inspect(
    paths: &TaskPaths,
    wanted: &Format,
) -> Result<(Content, Option<FormatIntent>), InspectError> {
    let root = &paths.root;
    if wanted.device.is_dataset() {
        return zfs::dataset::inspect(root, wanted).await.map_err(InspectError::ZfsUnavailable);
    }

    root.wait_for_device_after_boot(&wanted.device.path, Duration::MAX);
    let pool_disks = zfs::disks_of_imported_pools(root)
        .await
        .map_err(|error| InspectError::ZfsUnavailable(error.into()))?;
    inspect_block_device(paths, wanted, &pool_disks).await.map_err(InspectError::Unusable)
}

/// Collects the facts that decide whether a block device may be formatted: its content, its use on this host,
/// and the intent that this agent has stored if it began to format the device earlier. Fails if any of them
/// is uncertain, or if formatting could not succeed.
async fn inspect_block_device(
    paths: &TaskPaths,
    wanted: &Format,
    pool_disks: &[PoolDisk],
) -> Result<(Content, Option<FormatIntent>)> {
    let root = &paths.root;
    let path = &wanted.device.path;
    let devices = Devices::read(root)?.with_pools(pool_disks);
    let block = devices.find(&wanted.device)?;
    if block.is_read_only {
        return Err(format!("{path} is read-only").into());
    }

    // Find out now, and not halfway through, that a program is not installed.
    for program in REQUIRED_PROGRAMS {
        root.program(program)?;
    }

    let intent = format_intents::load(&paths.state, &wanted.device.serial)?;

    // Another server may have written to the device, so the page cache is dropped unless this host uses it.
    let in_use = devices.in_use(block);
    let Inspection { signature, is_empty } = match in_use {
        Some(_) => signature::inspect(root, path).await?,
        None => signature::inspect_bypassing_cache(root, path).await?,
    };

    // `mkfs.lustre` writes the file CONFIGS/mountdata last. If this agent began a format, that file shows
    // whether the format has finished.
    let may_be_own_format = signature.is_some() && intent.is_some() && in_use.is_none();
    let has_mountdata = may_be_own_format && has_mountdata(root, path).await?;

    let has_unknown_data = signature.is_none() && !is_empty;
    let is_mounted = devices.is_mounted_on(block, &wanted.mountpoint);
    Ok((Content { signature, has_unknown_data, has_mountdata, in_use, is_mounted }, intent))
}

async fn has_mountdata(root: &Root, path: &str) -> Result<bool> {
    let printed = capture(root, "tunefs.lustre", &["--dryrun", path], TUNEFS_TIMEOUT).await?;
    // If the file was created but not yet written, `tunefs.lustre` only prints an error (`ldiskfs_read_ldd`
    // in `libmount_utils_ldiskfs.c`).
    match printed.code {
        _ if printed.errors.contains("CONFIGS/mountdata") => Ok(false),
        0 => Ok(true),
        NOT_FORMATTED => Ok(false),
        // Do not treat other errors as "unformatted": a transient error would cause a reformat.
        code => Err(format!("tunefs.lustre failed with exit code {code}: {}", printed.errors.trim()).into()),
    }
}

/// Runs `mkfs.lustre`, unless that could destroy data. Succeeds without a change if the target is already
/// formatted and awaits its first mount.
pub(super) async fn format(step: &Step<'_>, wanted: &Format) -> Result {
    // The manager has examined the device already, but it may have changed since then.
    let path = &wanted.device.path;
    let (content, intent) = inspect(step.paths, wanted).await?;
    let mut arguments = match format::examine(wanted, &content, intent.as_ref()) {
        Condition::Blank => Vec::new(),
        // This agent has formatted the device before, and the device has never held data.
        Condition::Unused => vec!["--reformat".to_owned()],
        Condition::Formatted { .. } => {
            step.note(&format!("{path} is already formatted"));
            return Ok(());
        }
        Condition::Registered => {
            return Err(format!("refusing to format {path}: the target is in service").into());
        }
        Condition::Refused(why) => return Err(why.into()),
    };

    // The intent records which stage of the format this agent has reached on the device.
    let [intent_before_mkfs, intent_after_mkfs] =
        FormatIntent::around_mkfs(wanted, &content, intent.as_ref());

    // A dataset stores its intent in a ZFS property, which `mkfs.lustre` sets when it creates the dataset.
    // `--reformat` destroys only this dataset.
    if wanted.device.is_dataset() {
        arguments.extend(dataset::mkfs_arguments(wanted, intent_after_mkfs.stage));
        arguments.push(path.clone());
        return Ok(step.run("mkfs.lustre", &arguments).await?);
    }

    // Store the intent first. After a crash, only the intent shows that a half-written device was written by
    // this agent.
    store_stage(step, &intent_before_mkfs.format, intent_before_mkfs.stage).await?;
    arguments.extend_from_slice(&wanted.arguments);
    arguments.push(path.clone());
    step.run("mkfs.lustre", &arguments).await?;

    if intent_after_mkfs != intent_before_mkfs {
        store_stage(step, &intent_after_mkfs.format, intent_after_mkfs.stage).await?;
    }
    Ok(())
}

/// Mounts a newly formatted target for the first time, which registers it with the MGS. The target stays
/// mounted. The stage is stored before the mount, and again after it, even if it has failed.
pub(super) async fn first_mount(step: &Step<'_>, wanted: &Format) -> Result {
    let path = wanted.device.path.as_str();
    let (content, intent) = inspect(step.paths, wanted).await?;
    let was_tried_before = match format::examine(wanted, &content, intent.as_ref()) {
        Condition::Formatted { tried } => tried,
        Condition::Blank | Condition::Unused => return Err(format!("{path} is not formatted yet").into()),
        Condition::Registered => {
            return Err(format!("cannot do the first mount of {path}: the target was mounted before").into());
        }
        Condition::Refused(why) => return Err(why.into()),
    };

    step.paths.root.make_mountpoint(&wanted.mountpoint)?;
    mount_table::check_mountpoint_is_free(&step.paths.root, &wanted.mountpoint, path)?;

    // Store the stage before the mount. The MGS may register the target even if this host crashes during the
    // mount.
    store_stage(step, wanted, Stage::Mounting).await?;
    let mut mounted = mount(step, wanted, &[]).await;

    // If the MGS already has this index, it accepts the target only with `writeconf`, and then rewrites the
    // target's log. For MDT0000, the MGS drops all logs of the file system (`mgs_target_reg` in
    // `lustre/mgs/mgs_handler.c`). That is safe, because no other target exists yet.
    if was_tried_before && is_index_in_use(&mounted) {
        step.note(
            "an earlier attempt has registered this target's index with the MGS; retrying the mount with \
             writeconf",
        );
        mounted = mount(step, wanted, &["writeconf"]).await;
    }

    // The stored stage decides whether a later attempt may format the device again, and whether it may use
    // `writeconf`.
    let stage = if mounted.is_ok() {
        Stage::Mounted
    } else {
        let stage_before = intent.map_or(Stage::Formatting, |intent| intent.stage);
        stage_before.after_failed_mount(is_index_in_use(&mounted))
    };
    let stored = store_stage(step, wanted, stage).await;

    // If both the mount and the storing of the stage have failed, the error of the mount is the more useful
    // one.
    mounted.map_err(Error::from).and(stored)
}

async fn mount(step: &Step<'_>, target: &Format, extra_options: &[&str]) -> Result<(), StepError> {
    let options: Vec<&str> =
        target.mount_options.iter().map(String::as_str).chain(extra_options.iter().copied()).collect();
    let options = options.join(",");

    let mut arguments = vec!["-t", "lustre"];
    if !options.is_empty() {
        arguments.extend(["-o", &options]);
    }
    arguments.extend([target.device.path.as_str(), &target.mountpoint]);
    step.run("mount", &arguments).await
}

fn is_index_in_use(mounted: &Result<(), StepError>) -> bool {
    matches!(mounted, Err(StepError::Exited { code: INDEX_IN_USE, .. }))
}

async fn store_stage(step: &Step<'_>, format: &Format, stage: Stage) -> Result {
    if format.device.is_dataset() {
        return Ok(zfs::dataset::store(step, format, stage).await?);
    }
    Ok(format_intents::store(&step.paths.state, FormatIntent { format: format.clone(), stage })?)
}

#[cfg(test)]
mod tests {
    use coordinatool_ha_model::file_system::device::DeviceName;

    use super::*;
    use crate::task::devices::WrongDevice;

    #[tokio::test]
    async fn a_failure_of_zpool_never_refuses_a_device() {
        let directory = tempfile::tempdir().unwrap();
        let succeeds_only_once = r#"[ ! -e "$0.called" ] && : > "$0.called""#;
        let root = Root::with_mock_zpool(directory.path(), succeeds_only_once);
        let paths = TaskPaths { state: root.path("/state"), plugins: root.path("/plugins"), root };
        let path = "/dev/sdz".to_owned();
        let wanted = Format {
            device: DeviceName { serial: "1".to_owned(), path: path.clone() },
            label: "fs-OST0000".to_owned(),
            arguments: Vec::new(),
            mountpoint: "/mnt/ost0".to_owned(),
            mount_options: Vec::new(),
        };

        let missing = Condition::Refused(WrongDevice::Missing { path }.to_string());
        assert_eq!(examine(&paths, &wanted).await.unwrap(), missing);
        assert!(matches!(examine(&paths, &wanted).await, Err(InspectError::ZfsUnavailable(_))));
    }
}
