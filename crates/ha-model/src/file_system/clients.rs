//! Finds the clients that have a file system mounted.

/// Extracts the clients' NIDs from the output of `lctl get_param mdt.*.exports.*.uuid`.
///
/// The output lists the UUIDs of each NID's connections, one per line. UUIDs of other targets end in `_UUID`.
/// A client that has unmounted stays listed without a UUID.
pub fn nids(printed: &str) -> Vec<&str> {
    let mut clients = Vec::new();
    // The NID to which the current line belongs. It becomes `None` once the NID has been added to `clients`.
    let mut current_nid = None;
    for line in printed.lines() {
        let mut uuid = line;
        if let Some((_, rest)) = line.split_once(".exports.")
            && let Some((nid, first_uuid)) = rest.split_once(".uuid=")
        {
            current_nid = Some(nid);
            uuid = first_uuid;
        }

        let uuid = uuid.trim();
        if !uuid.is_empty() && !uuid.ends_with("_UUID") {
            clients.extend(current_nid.take());
        }
    }
    clients
}

#[cfg(test)]
mod tests {
    #[test]
    fn servers_and_unmounted_clients_are_ignored() {
        let printed = "\
mdt.fs-MDT0000.exports.0@lo.uuid=
fs-MDT0000-lwp-MDT0000_UUID
be74d381-80dc-4b21-9215-5833fa0eb424
1cbb1306-31d8-4e74-876a-91b545941cb8
mdt.fs-MDT0000.exports.10.0.0.2@tcp.uuid=fs-MDT0000-lwp-OST0001_UUID
mdt.fs-MDT0000.exports.10.0.0.8@tcp.uuid=
mdt.fs-MDT0000.exports.10.0.0.9@o2ib1.uuid=47b305d5-cae1-4343-a2b2-578082fc18b5
";
        assert_eq!(super::nids(printed), ["0@lo", "10.0.0.9@o2ib1"]);
    }
}
