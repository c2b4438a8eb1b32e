//! From a blank device to a registered target. What may be done is decided in [`coordinatool_ha_model::file_system::format`].

use std::time::Duration;

use coordinatool_ha_model::file_system::format;
use coordinatool_ha_model::file_system::format::{
    Condition, Content, Format, FormatIntent, INDEX_IN_USE, Stage,
};

use super::devices::Devices;
use super::step::Step;
use super::{Failure, Places, ask};
use crate::root::Root;
use crate::task::{format_intents, signature};

/// What it takes to make a target.
const PROGRAMS: [&str; 4] = ["blkid", "mkfs.lustre", "tunefs.lustre", "mount.lustre"];
/// Time for `tunefs.lustre` to read a device.
const PATIENCE: Duration = Duration::from_secs(15);
/// How it ends on a device without Lustre's data (`main` in `lustre/utils/mkfs_lustre.c`).
const NOT_FORMATTED: i32 = 19;

/// How far a target is.
pub(super) async fn examine(places: &Places, wanted: &Format) -> Condition {
    match look(places, wanted).await {
        Ok((content, intent)) => format::examine(wanted, &content, intent.as_ref()),
        Err(why) => Condition::Refused(why),
    }
}

async fn look(places: &Places, wanted: &Format) -> Result<(Content, Option<FormatIntent>), String> {
    let root = &places.root;
    let path = &wanted.device.path;
    root.await_device(path, Duration::MAX);
    let devices = Devices::read(root)?;
    let block = devices.find(&wanted.device)?;
    if block.is_read_only {
        return Err(format!("{path} is read-only"));
    }
    PROGRAMS.iter().try_for_each(|name| root.program(name).map(drop))?;
    let intent = format_intents::load(&places.state, &wanted.device.serial)?;
    let (signature, is_empty) = signature::look(root, path).await?;
    let in_use = devices.in_use(block);
    let has_unknown_data = signature.is_none() && !is_empty;
    let may_be_ours = signature.is_some() && intent.is_some() && in_use.is_none();
    let has_mountdata = may_be_ours && has_mountdata(root, path).await?;
    let is_mounted = devices.is_mounted_on(block, &wanted.mountpoint);
    Ok((Content { signature, has_unknown_data, has_mountdata, in_use, is_mounted }, intent))
}

async fn has_mountdata(root: &Root, path: &str) -> Result<bool, String> {
    let printed = ask(root, "tunefs.lustre", &["--dryrun", path], PATIENCE).await?;
    // Of a file that was made and not yet written it only complains (`ldiskfs_read_ldd` in `libmount_utils_ldiskfs.c`).
    match printed.code {
        _ if printed.errors.contains("CONFIGS/mountdata") => Ok(false),
        0 => Ok(true),
        NOT_FORMATTED => Ok(false),
        // It would be formatted again for an error that passes.
        code => Err(format!("tunefs.lustre ends with {code}: {}", printed.errors.trim())),
    }
}

/// Runs `mkfs.lustre`, if nothing is lost by that.
pub(super) async fn format(step: &Step<'_>, wanted: &Format) -> Result<(), Failure> {
    let path = &wanted.device.path;
    let (content, intent) = look(step.places, wanted).await?;
    let reformat = match format::examine(wanted, &content, intent.as_ref()) {
        Condition::Blank => None,
        Condition::Unused => Some("--reformat"),
        Condition::Formatted { .. } => {
            step.note(&format!("{path} is formatted already"));
            return Ok(());
        }
        Condition::Registered => {
            return Err(format!("{path} is in service: it is not formatted again").into());
        }
        Condition::Refused(why) => return Err(why.into()),
    };
    let [before, after] = FormatIntent::around_mkfs(wanted, &content, intent.as_ref());
    store(step, &before.format, before.stage)?;
    let arguments = reformat.into_iter().chain(wanted.arguments.iter().chain([path]).map(String::as_str));
    step.run("mkfs.lustre", &arguments.collect::<Vec<_>>()).await?;
    if after == before { Ok(()) } else { store(step, &after.format, after.stage) }
}

/// Mounts a target that waits for it, so that it registers.
pub(super) async fn first_mount(step: &Step<'_>, wanted: &Format) -> Result<(), Failure> {
    let path = wanted.device.path.as_str();
    let mountpoint = wanted.mountpoint.as_str();
    let (content, intent) = look(step.places, wanted).await?;
    let tried = match format::examine(wanted, &content, intent.as_ref()) {
        Condition::Formatted { tried } => tried,
        Condition::Blank | Condition::Unused => return Err(format!("{path} is not formatted yet").into()),
        Condition::Registered => return Err(format!("{path} has had its first mount").into()),
        Condition::Refused(why) => return Err(why.into()),
    };
    step.places.root.make_mountpoint(mountpoint)?;
    store(step, wanted, Stage::Mounting)?;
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
        // The MGS takes a target that it knows only with this option, and writes its log anew. For MDT0000 it drops all logs
        // of the file system (`mgs_target_reg` in `lustre/mgs/mgs_handler.c`), which has no other target before that.
        step.note("the MGS knows this index from an earlier try");
        result = mount(Some("writeconf")).await;
    }
    let before = intent.map_or(Stage::Formatting, |intent| intent.stage);
    let stage = if result.is_ok() { Stage::Mounted } else { before.after_failed_mount(is_taken(&result)) };
    let stored = store(step, wanted, stage);
    result.and(stored)
}

fn store(step: &Step<'_>, format: &Format, stage: Stage) -> Result<(), Failure> {
    Ok(format_intents::store(&step.places.state, FormatIntent { format: format.clone(), stage })?)
}
