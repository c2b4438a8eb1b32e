//! Reads how many bytes of writes a target has accepted and not yet committed.

use crate::parameters::Parameters;

/// Returns `tot_pending` of the target with the parameter directory `service`, or 0 if that value has leaked.
///
/// On an idle OST of Lustre 2.15.8, the total can stay above 0 for good, which looks like a stall. Lustre itself
/// detects that by comparing it with the exports (`tgt_grant_sanity_check`, lustre/target/tgt_grant.c).
pub(super) fn bytes(parameters: &Parameters, service: &str) -> Option<u64> {
    let read_total = || parameters.number(&format!("{service}/tot_pending"));
    let total = read_total()?;
    if total == 0 {
        return Some(0);
    }

    // A busy target changes its total all the time, so this reads few of its thousands of exports.
    let mut has_idle_export = false;
    for nid in parameters.names(&format!("{service}/exports")) {
        let exports = parameters.text(&format!("{service}/exports/{nid}/export")).unwrap_or_default();
        let mut amounts = exports.lines().filter_map(|line| line.trim().strip_prefix("pending: ")).peekable();
        has_idle_export |= amounts.peek().is_some();
        if amounts.any(|amount| amount != "0") || read_total() != Some(total) {
            return Some(total);
        }
    }
    Some(if has_idle_export { 0 } else { total })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_total_that_no_export_explains_has_leaked() {
        let export =
            |pending| format!("uuid:\n    grant:\n       dirty: 1703936\n       pending: {pending}\n");
        for (exports, expected) in [
            (vec![export(0), export(0)], 0),
            (vec![export(0), export(0) + &export(4096)], 1_703_936),
            (vec!["uuid:\n    name: a-OST0000\n".to_owned()], 1_703_936),
            (vec![], 1_703_936),
        ] {
            let root = tempfile::tempdir().unwrap();
            let service = root.path().join("proc/fs/lustre/obdfilter/a-OST0000");
            fs::create_dir_all(service.join("exports")).unwrap();
            fs::write(service.join("exports/clear"), "").unwrap();
            fs::write(service.join("tot_pending"), "1703936\n").unwrap();
            for (number, text) in exports.iter().enumerate() {
                let directory = service.join(format!("exports/{number}@tcp"));
                fs::create_dir(&directory).unwrap();
                fs::write(directory.join("export"), text).unwrap();
            }

            let parameters = Parameters::below(root.path());
            assert_eq!(bytes(&parameters, "obdfilter/a-OST0000"), Some(expected), "{exports:?}");
            assert_eq!(parameters.problems(), [""; 0]);
        }
    }
}
