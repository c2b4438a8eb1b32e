//! Validates the additional arguments for `mkfs.lustre` (`long_opts` in `lustre/utils/mkfs_lustre.c`).
//!
//! Only full option names are accepted, because `mkfs.lustre` reads `--ref` and `-vr` as `--reformat`, and
//! any other word as the device.

use super::super::problem::sanitized;
use super::super::read::{Field, Reader};
use crate::file_system::zfs::dataset::MAX_MKFS_OPTIONS;

const FLAGS: [&str; 2] = ["--quiet", "--verbose"];
/// Only development versions from 2.17.55 on have this option (LU-20091).
const SKIP_MMP: &str = "--skipmmp";
const WITH_VALUE: [&str; 9] = [
    "--backfs-mount-opts",
    "--backfstype",
    "--comment",
    "--device-size",
    "--mkfsoptions",
    "--mountfsoptions",
    "--network",
    "--param",
    "--stripe-count-hint",
];
/// Options that [`crate::file_system::format::Format`] sets itself, or that would override those.
const RESERVED_OPTIONS: [&str; 11] = [
    "--failnode",
    "--failover",
    "--fsname",
    "--index",
    "--mdt",
    "--mgs",
    "--mgsnid",
    "--mgsnode",
    "--nomgs",
    "--ost",
    "--servicenode",
];
const RESERVED_ERROR: &str = "is not allowed: this setting is derived from `name`, `mgs`, `hosts` and `nids`";

/// Options that have no effect on a dataset. `--device-size` would also replace all `--mkfsoptions` (`zfs_mkfs_opts`
/// in `lustre/utils/libmount_utils_zfs.c`).
const LDISKFS_OPTIONS: [&str; 4] = ["--backfs-mount-opts", "--device-size", SKIP_MMP, "--stripe-count-hint"];

/// Returns the valid options for a block device or a dataset, and reports the others.
pub(super) fn read(reader: &mut Reader, field: &Field<'_>, is_dataset: bool) -> Vec<String> {
    let mut options = Vec::new();
    for (at, option) in reader.names(field) {
        if option == SKIP_MMP {
            let message = "mkfs.lustre of Lustre 2.17.0 and older rejects --skipmmp";
            reader.warn(
                &at,
                message,
                "remove it: it also turns off the protection against a double mount".to_owned(),
            );
        }
        match check(&option).and_then(|()| check_backend(&option, is_dataset)) {
            Ok(()) => options.push(option),
            Err(why) => reader.error(&at, format!("{} {why}", sanitized(&option))),
        }
    }
    options
}

fn check(option: &str) -> Result<(), String> {
    let (name, value) = option.split_once('=').unwrap_or((option, ""));
    let why = match name {
        _ if option.contains(char::is_control) => "contains a control character",
        "--reformat" | "--replace" => "is not allowed: only blank devices are formatted, as new targets",
        _ if RESERVED_OPTIONS.contains(&name) => RESERVED_ERROR,
        _ if FLAGS.contains(&option) || option == SKIP_MMP => return Ok(()),
        _ if !WITH_VALUE.contains(&name) => {
            return Err(format!(
                "is not a supported option; use {}=VALUE, {}",
                WITH_VALUE.join("=VALUE, "),
                FLAGS.join(", ")
            ));
        }
        _ if value.is_empty() => "needs a value in the same argument, after =",
        "--param" if value.contains("mgsnode=") || value.contains("failover.node=") => RESERVED_ERROR,
        "--mkfsoptions" if value.split(' ').any(|word| word.starts_with("-L")) => RESERVED_ERROR,
        // `run_command` in `lustre/utils/mount_utils.c` passes this value to a shell.
        "--mkfsoptions" if value.contains(|c| ";&|<>()$`#\\".contains(c)) => "contains shell metacharacters",
        _ => return Ok(()),
    };
    Err(why.to_owned())
}

fn check_backend(option: &str, is_dataset: bool) -> Result<(), String> {
    let (name, value) = option.split_once('=').unwrap_or((option, ""));
    let backend = if is_dataset { "zfs" } else { "ldiskfs" };
    match name {
        "--backfstype" if value != backend => {
            Err("does not match `device`: a path is formatted with ldiskfs, and a dataset with ZFS"
                .to_owned())
        }
        _ if !is_dataset => Ok(()),
        _ if LDISKFS_OPTIONS.contains(&name) => Err("is not supported on ZFS".to_owned()),
        "--mkfsoptions" if value.len() > MAX_MKFS_OPTIONS => {
            Err(format!("is longer than {MAX_MKFS_OPTIONS} bytes"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_cannot_change_the_target_or_its_device() {
        for option in ["--mkfsoptions=-O ^quota -i 4096", "--param=mdt.identity_upcall=NONE", "--quiet"] {
            assert_eq!(check(option), Ok(()), "{option}");
        }
        for (option, expected_text) in [
            ("--reformat", "only blank devices"),
            ("--replace", "only blank devices"),
            ("--ref", "not a supported option"),
            ("-vr", "not a supported option"),
            ("/dev/sda", "not a supported option"),
            ("--quiet=1", "not a supported option"),
            ("--index=3", "derived from"),
            ("--param=failover.node=1.1.1.1@tcp", "derived from"),
            ("--mkfsoptions=-i 4096 -Ldata", "derived from"),
            ("--mkfsoptions=-i $SIZE", "shell"),
            ("--comment", "after ="),
            ("--comment=a\nb", "control"),
        ] {
            assert!(check(option).is_err_and(|why| why.contains(expected_text)), "{option}");
        }
    }
}
