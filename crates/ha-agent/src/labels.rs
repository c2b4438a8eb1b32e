//! Compares the label of a disk or a mount with the target that should be there.

use coordinatool_ha_api::file_system::Role;
use coordinatool_ha_model::file_system::format::MGS;
use coordinatool_ha_model::file_system::names::parse_target;
use coordinatool_ha_model::protocol::ResourceSpec;

use crate::local_storage::wants_mountpoint_made;

const SIGNS: [char; 4] = ['-', '=', ':', '+'];

/// A name such as `/dev/mapper/mpatha` can lead to different disks on two hosts, or after a reboot.
#[derive(Debug, thiserror::Error)]
#[error(
    "{device} contains {found}, not {expected}; correct the device's name on this host, or the target in ha.d"
)]
pub(crate) struct WrongTarget {
    device: String,
    found: String,
    expected: String,
}

/// Returns the label of a target from `ha.d`, whose resource the manager has named after it. The name of any other
/// resource is the administrator's choice, and proves nothing.
pub(crate) fn label_of(resource: &ResourceSpec) -> Option<&str> {
    if !wants_mountpoint_made(resource) {
        return None;
    }

    let name = resource.id.as_str();
    match parse_target(name)? {
        (None, ..) => None,
        (Some(_), Role::Mgt, _) => Some(MGS),
        (Some(_), Role::Mdt | Role::Ost, _) => Some(name),
    }
}

/// Returns whether `found` is the label of `target`. Lustre replaces the `-` with another character to flag
/// an action for the next mount (`parse_ldd` in `lustre/utils/mount_lustre.c`).
pub(crate) fn is_label_of(found: &str, target: &str) -> bool {
    let Some((system, name)) = target.rsplit_once('-') else { return found == target };
    SIGNS.iter().any(|sign| found == format!("{system}{sign}{name}"))
}

/// Fails if `found`, the label of the resource's `device`, is that of another Lustre target.
pub(crate) fn check_label(resource: &ResourceSpec, device: &str, found: &str) -> Result<(), WrongTarget> {
    let Some(expected) = label_of(resource) else { return Ok(()) };
    let names_target = found == MGS
        || matches!(parse_target(&found.replace(SIGNS, "-")), Some((Some(_), Role::Mdt | Role::Ost, _)));
    if !names_target || is_label_of(found, expected) {
        return Ok(());
    }
    Err(WrongTarget { device: device.to_owned(), found: found.to_owned(), expected: expected.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::is_label_of;

    #[test]
    fn label_matches_its_target_with_any_flag_character() {
        for (found, target, expected) in [
            ("a-b-OST0001", "a-b-OST0001", true),
            ("a-b=OST0001", "a-b-OST0001", true),
            ("a:OST0001", "a-OST0001", true),
            ("a+OST0001", "a-OST0001", true),
            ("MGS", "MGS", true),
            ("a=b-OST0001", "a-b-OST0001", false),
            ("a-OST0002", "a-OST0001", false),
            ("", "MGS", false),
        ] {
            assert_eq!(is_label_of(found, target), expected, "{found}");
        }
    }
}
