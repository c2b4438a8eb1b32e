//! Determines the serial of a block device, which is the same on every server that sees the device.

use std::path::Path;

use coordinatool_base::wwid::plain_wwid;
use coordinatool_ha_model::file_system::names::plain_serial;
use coordinatool_system::block::{entries, text};

/// Returns the serial of the device in a `/sys/block` directory. `links` are its names in `/dev/disk/by-id`.
/// A WWID is normalized in the same way as by the observer.
pub(super) fn of(directory: &Path, links: &[String]) -> Option<String> {
    if let Some(uuid) = text(directory, "dm/uuid") {
        let Some(id) = uuid.strip_prefix("mpath-") else { return Some(clean_serial(&uuid)) };
        // For a multipath device, prefer the serial of its underlying devices. A disk has several ids, and
        // multipath may choose a different one than the kernel. A server without multipath sees only the
        // kernel's choice.
        let paths = entries(&directory.join("slaves"));
        let of_paths = paths.iter().find_map(|path| of_disk(&directory.with_file_name(path)));
        return of_paths.or_else(|| Some(clean_serial(id)));
    }

    if directory.join("md").exists() {
        // Older kernels have no `md/uuid`, but udev's link contains the UUID.
        let linked = links.iter().find_map(|link| link.strip_prefix("md-uuid-"));
        let uuid = text(directory, "md/uuid").or(linked.map(str::to_owned))?;
        return Some(format!("md-{}", plain_wwid(&uuid)?));
    }

    if let Some(file) = text(directory, "loop/backing_file") {
        let offset = text(directory, "loop/offset").filter(|offset| offset != "0");
        return Some(format!("loop:{file}{}", offset.map(|offset| format!("+{offset}")).unwrap_or_default()));
    }
    of_disk(directory)
}

pub(super) fn of_partition(disk_serial: &str, number: &str) -> String {
    format!("{disk_serial}-part{number}")
}

/// Returns the serial of a disk: `device/wwid` for SCSI, `wwid` for NVMe, `serial` for virtio.
fn of_disk(directory: &Path) -> Option<String> {
    let Some(wwid) = text(directory, "device/wwid").or_else(|| text(directory, "wwid")) else {
        return text(directory, "serial")
            .map(|serial| clean_serial(&serial))
            .filter(|serial| !serial.is_empty());
    };

    // If `plain_wwid` rejects a numeric id, such as one that is all zeros, the disk has no serial. A
    // non-numeric id consists of vendor, model and serial number, and is used as the serial.
    let is_numeric = wwid.starts_with("naa.") || wwid.starts_with("eui.");
    match plain_wwid(&wwid) {
        None if !is_numeric => Some(clean_serial(&wwid)),
        serial => serial,
    }
}

/// Removes the spaces and `\0` with which firmware pads its fields, and normalizes the serial as the
/// configuration parser does.
fn clean_serial(text: &str) -> String {
    plain_serial(&text.replace("\\0", " ").split_whitespace().collect::<Vec<_>>().join("_"))
}
