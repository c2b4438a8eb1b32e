//! Parses and validates a target's `mount_options`.

use coordinatool_yaml::{Field, Reader, sanitized};

/// Options meant for a single manual mount (mount.lustre(8)). If used at every start, they would erase the
/// configuration logs, leave the target or its MGS out of service, or hide the device from the resource
/// agent.
const ONE_TIME_OPTIONS: [&str; 7] = ["loop", "noclient", "nomgs", "nosvc", "remount", "virgin", "writeconf"];

/// Options that the kernel shows for a mounted target (`server_show_options` in `lustre/target/tgt_mount.c`),
/// and that the next mount does not need. mount.lustre reads most of them from the disk. mkfs.lustre stores
/// `user_xattr` and `errors=remount-ro` there by default. `abort_recov` and `rdonly_dev` are for repairs.
const NOT_COPIED: [&str; 10] = [
    "ro",
    "rw",
    "svname",
    "mgs",
    "mgsnode",
    "osd",
    "abort_recov",
    "rdonly_dev",
    "user_xattr",
    "errors=remount-ro",
];

/// Returns the options that a target needs in its configuration to be mounted as it is now. `shown` has the
/// options of its line in the mount table.
pub fn mount_options_to_copy(shown: &str) -> Vec<&str> {
    let mut copied = Vec::new();
    for option in shown.split(',') {
        // The value of `mgsnode` is a list with commas, so each further NID looks like an option.
        let name = option.split_once('=').map_or(option, |(name, _)| name);
        let is_implied = NOT_COPIED.contains(&name) || NOT_COPIED.contains(&option) || name.contains('@');
        if !is_implied && check(option).is_ok() && !copied.contains(&option) {
            copied.push(option);
        }
    }
    copied
}

/// Returns the valid options and reports the others. An item can contain several comma-separated options.
pub(super) fn read(reader: &mut Reader, field: &Field<'_>) -> Vec<String> {
    let mut options = Vec::new();
    for (at, item) in reader.one_or_more(field) {
        for option in item.split(',') {
            match check(option) {
                Ok(()) => options.push(option.to_owned()),
                Err(why) => reader.error(&at, format!("mount option \"{}\" {why}", sanitized(option))),
            }
        }
    }
    options
}

/// The reason why a mount option is rejected. The text follows the option in a message.
#[derive(Debug, thiserror::Error)]
enum InvalidOption {
    #[error("must begin with a letter; leave out the -o")]
    NoName,
    /// `lustre/conf/resource/Lustre` passes the options to the shell without quotes.
    #[error("must not contain spaces or wildcards")]
    ShellCharacter,
    #[error("is for a single manual mount and must not be used at every start")]
    OneTime,
}

fn check(option: &str) -> Result<(), InvalidOption> {
    let name = option.split_once('=').map_or(option, |(name, _)| name);
    if !name.starts_with(|first: char| first.is_ascii_alphabetic()) {
        Err(InvalidOption::NoName)
    } else if option.contains(|c: char| c.is_whitespace() || c.is_control() || "*?[".contains(c)) {
        Err(InvalidOption::ShellCharacter)
    } else if ONE_TIME_OPTIONS.contains(&name) {
        Err(InvalidOption::OneTime)
    } else {
        Ok(())
    }
}
