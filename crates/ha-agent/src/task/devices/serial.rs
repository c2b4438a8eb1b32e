//! What a block device is on every server that sees it.

use std::path::Path;

use coordinatool_base::wwid::plain_wwid;
use coordinatool_ha_model::file_system::names::plain_serial;
use coordinatool_system::block::{entries, text};

/// That of a device in `/sys/block`. `links`: its names in `/dev/disk/by-id`. A WWID is spelt as the observer does.
pub(super) fn of(directory: &Path, links: &[String]) -> Option<String> {
    if let Some(uuid) = text(directory, "dm/uuid") {
        let Some(id) = uuid.strip_prefix("mpath-") else { return Some(word(&uuid)) };
        // That of its paths: multipath may take another of a disk's ids than the kernel, whose id a server without it has.
        let paths = entries(&directory.join("slaves"));
        let of_paths = paths.iter().find_map(|path| of_disk(&directory.with_file_name(path)));
        return of_paths.or_else(|| Some(word(id)));
    }
    if directory.join("md").exists() {
        // Older kernels do not tell it, but udev does.
        let linked = || links.iter().find_map(|link| Some(link.strip_prefix("md-uuid-")?.to_owned()));
        let uuid = text(directory, "md/uuid").or_else(linked)?;
        return Some(format!("md-{}", plain_wwid(&uuid)?));
    }
    if let Some(file) = text(directory, "loop/backing_file") {
        let offset = text(directory, "loop/offset").filter(|offset| offset != "0");
        return Some(format!("loop:{file}{}", offset.map(|offset| format!("+{offset}")).unwrap_or_default()));
    }
    of_disk(directory)
}

/// SCSI has `device/wwid`, NVMe `wwid`, virtio `serial`.
fn of_disk(directory: &Path) -> Option<String> {
    let Some(wwid) = text(directory, "device/wwid").or_else(|| text(directory, "wwid")) else {
        return text(directory, "serial").map(|serial| word(&serial)).filter(|serial| !serial.is_empty());
    };
    // A number that is not plain is all zeros. Other ids are made of vendor, model and serial number.
    let is_number = wwid.starts_with("naa.") || wwid.starts_with("eui.");
    plain_wwid(&wwid).or_else(|| (!is_number).then(|| word(&wwid)))
}

/// Without the blanks and the `\0` that firmware fills its fields with, and as the configuration is read.
fn word(text: &str) -> String {
    plain_serial(&text.replace("\\0", " ").split_whitespace().collect::<Vec<_>>().join("_"))
}
