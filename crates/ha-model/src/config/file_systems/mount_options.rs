//! Parses and validates a target's `mount_options`.

use super::super::problem::sanitized;
use super::super::read::{Field, Reader};

/// Options meant for a single manual mount (mount.lustre(8)). If used at every start, they would erase the
/// configuration logs, leave the target or its MGS out of service, or hide the device from the resource
/// agent.
const ONE_TIME_OPTIONS: [&str; 7] = ["loop", "noclient", "nomgs", "nosvc", "remount", "virgin", "writeconf"];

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
