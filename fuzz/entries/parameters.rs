//! Fuzzes the handling of Lustre parameters.

use coordinatool_ha_model::file_system::parameters::logs::Logs;
use coordinatool_ha_model::file_system::parameters::{Parameters, logs, resolve};
use coordinatool_ha_model::file_system::{clients, llog, nids};

/// Parses the input as MGS and server output, and its first line as a user's `NAME=VALUE`. No input may
/// become an `lctl` option or a path outside Lustre's directories.
pub fn logs(data: &[u8]) {
    let text = String::from_utf8_lossy(data).into_owned();
    check_extracted_names(&text);

    let version = logs::version(&text).unwrap_or((2, 17));
    let read = logs::wanted("testfs0", version, &text).into_iter().take(2).map(|log| (log, text.clone()));
    let logs = Logs::read("testfs0", version, &read.collect::<Vec<_>>());
    let mut known = Parameters::new("testfs0", Some(logs), Vec::new());
    let names = known.names();
    let question = Parameters::question(&names).unwrap();
    assert!(
        question
            .iter()
            .all(|word| !word.starts_with('-') && !word.contains(['/', '{']) && !word.contains(".."))
    );
    known.answered(&"h".into(), &names, &text);
    assert_eq!(known.status(&names).parameters.len(), names.len());

    let (typed, value) = text.lines().next().and_then(|line| line.split_once('=')).unwrap_or_default();
    let Ok(name) = resolve(typed, "testfs0") else { return };
    for plan in [known.set(&name, value, true, &[]), known.unset(&name, &[])].into_iter().flatten() {
        let calls = plan.order.on_mgs.iter().chain(plan.order.on_servers.iter().map(|(_, call)| call));
        for word in calls.flatten().filter(|word| word.starts_with('-')) {
            assert!(["-P", "-d", "--device"].contains(&word.as_str()), "{word}");
        }
    }
}

/// Checks that the parsers return only what the text contains, in the right context.
fn check_extracted_names(text: &str) {
    for (target, target_nids) in llog::targets(text) {
        assert!(text.contains(&format!("UUID: {target}_UUID")), "{target:?}");
        assert!(target_nids.iter().all(|nid| text.contains(&format!("nid: {nid}"))), "{target_nids:?}");
    }
    for nid in clients::nids(text) {
        assert!(text.contains(&format!(".exports.{nid}.uuid=")), "{nid:?}");
    }

    // The active records are lines of the log in their original order.
    let mut remaining_lines = text.lines();
    for record in llog::active_records(text).split_terminator('\n') {
        assert!(remaining_lines.any(|line| line == record), "{record:?}");
    }

    // Naming a target as our own hides that target and nothing else.
    let own_label = "testfs0-MDT0000";
    let mut expected_mounts = nids::other_mounts(text, &[]);
    expected_mounts.retain(|mount| mount != own_label);
    assert_eq!(nids::other_mounts(text, &[own_label]), expected_mounts);
}
