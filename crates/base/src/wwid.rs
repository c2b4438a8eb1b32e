//! World wide identifiers (WWIDs) of disks.

/// Normalizes a WWID to lower-case hexadecimal digits. Returns `None` if the text is not a WWID.
///
/// Accepts the notations of the kernel (`naa.600a…`, `eui.…`; see `scsi_vpd_lun_id` in
/// drivers/scsi/scsi_lib.c), of `scsi_id` and multipath (with a leading type digit, 3 or 2), and of storage
/// arrays (`60:0A:…`).
pub fn plain_wwid(text: &str) -> Option<String> {
    let text = text.trim().to_ascii_lowercase();
    let prefixes = ["naa.", "eui.", "wwn-0x", "0x"];
    let digits = prefixes.iter().find_map(|prefix| text.strip_prefix(prefix)).unwrap_or(&text);
    let mut digits = digits.replace([':', '-', ' '], "");

    // A WWID can itself start with 2 or 3, but has an even number of digits. The first digit is therefore a
    // type digit only if the number of digits is odd.
    let has_type_digit = digits.len() % 2 == 1 && digits.starts_with(['2', '3']);
    if has_type_digit {
        digits.remove(0);
    }

    let is_wwid = [16, 24, 32].contains(&digits.len()) && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    // Disks without an id report all zeros.
    let is_zero = digits.bytes().all(|byte| byte == b'0');
    if is_wwid && !is_zero { Some(digits) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wwid_is_the_same_however_it_is_written() {
        let long = "600a098000f63a1b000012ab5e4f0c11";
        for (text, plain) in [
            ("naa.600a098000f63a1b000012ab5e4f0c11\n", Some(long)),
            ("3600a098000f63a1b000012ab5e4f0c11", Some(long)),
            ("60:0A:09:80:00:F6:3A:1B:00:00:12:AB:5E:4F:0C:11", Some(long)),
            ("wwn-0x5000c500a1b2c3d4", Some("5000c500a1b2c3d4")),
            ("0x5000C500A1B2C3D4", Some("5000c500a1b2c3d4")),
            ("35000c500a1b2c3d4", Some("5000c500a1b2c3d4")),
            ("naa.3000c500a1b2c3d4", Some("3000c500a1b2c3d4")),
            ("eui.0025388b91b2c3d4", Some("0025388b91b2c3d4")),
            ("eui.0000000000000000", None),
            ("t10.ATA     QEMU HARDDISK", None),
            ("5000c500a1b2c3", None),
            ("", None),
        ] {
            assert_eq!(plain_wwid(text).as_deref(), plain, "{text}");
        }
    }
}
