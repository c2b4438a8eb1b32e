//! Validates the additional arguments for `mkfs.lustre` (`long_opts` in `lustre/utils/mkfs_lustre.c`).
//!
//! Only full option names are accepted, because `mkfs.lustre` reads `--ref` and `-vr` as `--reformat`, and
//! any other word as the device.

use coordinatool_yaml::{Field, Reader, sanitized};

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

/// Options that have no effect on a dataset. `--device-size` would also replace all `--mkfsoptions`
/// (`zfs_mkfs_opts` in `lustre/utils/libmount_utils_zfs.c`).
const LDISKFS_OPTIONS: [&str; 4] = ["--backfs-mount-opts", "--device-size", SKIP_MMP, "--stripe-count-hint"];

/// The reason why an option is rejected. The text follows the option in a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum InvalidOption {
    #[error("contains a control character")]
    ControlCharacter,
    #[error("is not allowed: the manager never reformats a device or replaces an existing target")]
    Overwrites,
    #[error("is not allowed: this setting is derived from `name`, `mgs`, `hosts` and `nids`")]
    Reserved,
    #[error("is not a supported option; use {}=VALUE, {}", WITH_VALUE.join("=VALUE, "), FLAGS.join(", "))]
    Unsupported,
    #[error("needs a value in the same argument, after =")]
    MissingValue,
    #[error("contains shell metacharacters")]
    ShellCharacter,
    #[error("does not match `device`: a path is formatted with ldiskfs, and a dataset with ZFS")]
    WrongBackend,
    #[error("is not supported on ZFS")]
    OnlyForLdiskfs,
    #[error("is longer than {MAX_MKFS_OPTIONS} bytes")]
    TooLong,
}

/// Returns the valid options for a block device or a dataset, and reports the others.
pub(super) fn read(reader: &mut Reader, field: &Field<'_>, is_dataset: bool) -> Vec<String> {
    let mut options = Vec::new();
    for (at, option) in reader.string_list(field) {
        if option == SKIP_MMP {
            let message = "mkfs.lustre of Lustre 2.17.0 and older rejects --skipmmp";
            reader.warn_with_hint(
                &at,
                message,
                "remove --skipmmp; where mkfs.lustre accepts this option, it turns off the protection \
                 against a double mount"
                    .to_owned(),
            );
        }
        match check(&option).and_then(|()| check_backend(&option, is_dataset)) {
            Ok(()) => options.push(option),
            Err(why) => reader.error(&at, format!("{} {why}", sanitized(&option))),
        }
    }
    options
}

/// Checks one argument, which must be a known flag or a known `--name=value`. Rejects arguments that
/// overwrite a target or that set a value that is derived from the configuration.
fn check(option: &str) -> Result<(), InvalidOption> {
    if option.contains(char::is_control) {
        return Err(InvalidOption::ControlCharacter);
    }
    if FLAGS.contains(&option) || option == SKIP_MMP {
        return Ok(());
    }

    let (name, value) = option.split_once('=').unwrap_or((option, ""));
    match name {
        "--reformat" | "--replace" => Err(InvalidOption::Overwrites),
        _ if RESERVED_OPTIONS.contains(&name) => Err(InvalidOption::Reserved),
        _ if !WITH_VALUE.contains(&name) => Err(InvalidOption::Unsupported),
        _ if value.is_empty() => Err(InvalidOption::MissingValue),
        // These parameters are other ways to set the addresses.
        "--param" if value.contains("mgsnode=") || value.contains("failover.node=") => {
            Err(InvalidOption::Reserved)
        }
        // `-L` sets the label, which identifies the target.
        "--mkfsoptions" if value.split(' ').any(|word| word.starts_with("-L")) => {
            Err(InvalidOption::Reserved)
        }
        // `run_command` in `lustre/utils/mount_utils.c` passes this value to a shell.
        "--mkfsoptions" if value.contains(|c| ";&|<>()$`#\\".contains(c)) => {
            Err(InvalidOption::ShellCharacter)
        }
        _ => Ok(()),
    }
}

fn check_backend(option: &str, is_dataset: bool) -> Result<(), InvalidOption> {
    let (name, value) = option.split_once('=').unwrap_or((option, ""));
    let backend = if is_dataset { "zfs" } else { "ldiskfs" };
    match name {
        "--backfstype" if value != backend => Err(InvalidOption::WrongBackend),
        _ if !is_dataset => Ok(()),
        _ if LDISKFS_OPTIONS.contains(&name) => Err(InvalidOption::OnlyForLdiskfs),
        "--mkfsoptions" if value.len() > MAX_MKFS_OPTIONS => Err(InvalidOption::TooLong),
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
        for (option, expected) in [
            ("--reformat", InvalidOption::Overwrites),
            ("--replace", InvalidOption::Overwrites),
            ("--ref", InvalidOption::Unsupported),
            ("-vr", InvalidOption::Unsupported),
            ("/dev/sda", InvalidOption::Unsupported),
            ("--quiet=1", InvalidOption::Unsupported),
            ("--index=3", InvalidOption::Reserved),
            ("--param=failover.node=1.1.1.1@tcp", InvalidOption::Reserved),
            ("--mkfsoptions=-i 4096 -Ldata", InvalidOption::Reserved),
            ("--mkfsoptions=-i $SIZE", InvalidOption::ShellCharacter),
            ("--comment", InvalidOption::MissingValue),
            ("--comment=a\nb", InvalidOption::ControlCharacter),
        ] {
            assert_eq!(check(option), Err(expected), "{option}");
        }
    }
}
