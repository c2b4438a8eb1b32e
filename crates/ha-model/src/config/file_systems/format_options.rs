//! Which further arguments `mkfs.lustre` may be given (`long_opts` in `lustre/utils/mkfs_lustre.c`). Only whole names are taken:
//! it reads `--ref` and `-vr` as `--reformat`, and a word that is no option as the device.

use super::super::problem::shown;
use super::super::read::{Field, Reader};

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
/// What [`crate::file_system::format::Format`] says, and what would undo that.
const OURS: [&str; 11] = [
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
const IS_OURS: &str = "sets what follows from `name`, `mgs`, `hosts` and `nids`";

/// Those that may be used; the others are told.
pub(super) fn read(reader: &mut Reader, field: &Field<'_>) -> Vec<String> {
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
        match check(&option) {
            Ok(()) => options.push(option),
            Err(why) => reader.error(&at, format!("{} {why}", shown(&option))),
        }
    }
    options
}

fn check(option: &str) -> Result<(), String> {
    let (name, value) = option.split_once('=').unwrap_or((option, ""));
    let why = match name {
        _ if option.contains(char::is_control) => "holds a control character",
        "--reformat" | "--replace" => "is never used: only blank devices are formatted, as new targets",
        _ if OURS.contains(&name) => IS_OURS,
        _ if FLAGS.contains(&option) || option == SKIP_MMP => return Ok(()),
        _ if !WITH_VALUE.contains(&name) => {
            return Err(format!("is none of {}=VALUE, {}", WITH_VALUE.join("=VALUE, "), FLAGS.join(", ")));
        }
        _ if value.is_empty() => "needs its value in the same text, after =",
        "--backfstype" if value != "ldiskfs" => "cannot be: only ldiskfs is formatted",
        "--param" if value.contains("mgsnode=") || value.contains("failover.node=") => IS_OURS,
        "--mkfsoptions" if value.split(' ').any(|word| word.starts_with("-L")) => IS_OURS,
        // `run_command` in `lustre/utils/mount_utils.c` gives them to a shell.
        "--mkfsoptions" if value.contains(|c| ";&|<>()$`#\\".contains(c)) => {
            "holds what a shell would act on"
        }
        _ => return Ok(()),
    };
    Err(why.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_changes_what_a_target_is_or_where_it_is_written() {
        for option in ["--mkfsoptions=-O ^quota -i 4096", "--param=mdt.identity_upcall=NONE", "--quiet"] {
            assert_eq!(check(option), Ok(()), "{option}");
        }
        for (option, said) in [
            ("--reformat", "never used"),
            ("--replace", "never used"),
            ("--ref", "is none of"),
            ("-vr", "is none of"),
            ("/dev/sda", "is none of"),
            ("--quiet=1", "is none of"),
            ("--index=3", "follows from"),
            ("--param=failover.node=1.1.1.1@tcp", "follows from"),
            ("--mkfsoptions=-i 4096 -Ldata", "follows from"),
            ("--mkfsoptions=-i $SIZE", "shell"),
            ("--comment", "after ="),
            ("--comment=a\nb", "control"),
            ("--backfstype=zfs", "only ldiskfs"),
        ] {
            assert!(check(option).is_err_and(|why| why.contains(said)), "{option}");
        }
    }
}
