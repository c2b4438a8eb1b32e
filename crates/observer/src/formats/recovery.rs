//! Parses `recovery_status`, the progress of client recovery on a target (`lprocfs_recovery_status_seq_show`,
//! lustre/obdclass/lprocfs_status_server.c).

use coordinatool_observer_api::targets::Recovery;

use crate::metrics::{Family, Metrics};

static STATUS: Family = Family::gauge(
    "recovery_status",
    "Recovery state of a target: 0 complete, 1 inactive, 2 waiting, 3 waiting for clients, 4 \
         recovering, 5 unknown",
);
static DURATION: Family =
    Family::gauge("recovery_status_duration_seconds", "Duration of the completed recovery, in seconds");
static REMAINING: Family =
    Family::gauge("recovery_status_time_remaining_seconds", "Time until recovery times out, in seconds");
static CONNECTED: Family =
    Family::gauge("recovery_status_connected_clients", "Clients that have reconnected during recovery");
static COMPLETED: Family =
    Family::gauge("recovery_status_completed_clients", "Clients that have completed recovery");
static EVICTED: Family =
    Family::gauge("recovery_status_evicted_clients", "Clients that were evicted during recovery");
static TOTAL: Family =
    Family::gauge("recovery_status_total_clients", "Clients that were connected before recovery started");

fn is_mdt_index(word: &str) -> bool {
    word.len() == 4 && word.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Parses the contents of a `recovery_status` file. Ignores unknown lines. A number that is missing or
/// invalid is `None`.
pub fn parse(text: &str) -> Recovery {
    let mut found = Recovery::default();
    for line in text.lines() {
        let Some((name, value)) = line.split_once(':') else { continue };
        let value = value.trim();

        // A count of clients can have the form `3/10`, where 10 is the total.
        let (number, total) = value.split_once('/').unwrap_or((value, ""));
        let number = number.trim().parse().ok();

        match name.trim() {
            "status" => value.clone_into(&mut found.status),
            "recovery_start" => found.started_at = number,
            "recovery_duration" => found.duration = number,
            "time_remaining" => found.time_remaining = number,
            "connected_clients" => found.connected_clients = number,
            "completed_clients" => found.completed_clients = number,
            "evicted_clients" => found.evicted_clients = number,
            "time_waited" => found.time_waited = number,
            "non-ready MDTs" => {
                let indexes = value.split(' ').filter(|word| is_mdt_index(word));
                found.awaited_mdts = indexes.map(str::to_owned).collect();
            }
            _ => {}
        }

        if name.ends_with("_clients") {
            found.total_clients = total.trim().parse().ok().or(found.total_clients);
        }
    }
    found
}

/// Removes `started_at` and `time_waited` if they count from the boot of the server. Until the first
/// client has connected, Lustre reports the boot as the start of the wait for other MDTs.
pub fn without_times_since_boot(recovery: Recovery, uptime_seconds: u64) -> Recovery {
    const TOLERANCE_SECONDS: u64 = 5;
    if recovery.time_waited.is_some_and(|waited| waited.abs_diff(uptime_seconds) <= TOLERANCE_SECONDS) {
        return Recovery { started_at: None, time_waited: None, ..recovery };
    }
    recovery
}

/// Adds the recovery metrics of `target` to `metrics`.
pub fn measure(recovery: &Recovery, component: &str, target: &str, metrics: &mut Metrics) {
    let labels = [("kind", &*component.to_ascii_uppercase()), ("target", target)];
    let values = [
        (&STATUS, Some(code(recovery))),
        (&DURATION, recovery.duration),
        (&REMAINING, recovery.time_remaining),
        (&CONNECTED, recovery.connected_clients),
        (&COMPLETED, recovery.completed_clients),
        (&EVICTED, recovery.evicted_clients),
        // Like lustrefs-exporter, omit the total once recovery is complete.
        (&TOTAL, recovery.connected_clients.and(recovery.total_clients)),
    ];
    for (family, value) in values {
        if let Some(value) = value {
            metrics.add(family, &labels, value);
        }
    }
}

/// Returns the number that lustrefs-exporter uses for the status.
fn code(recovery: &Recovery) -> u64 {
    let known = ["COMPLETE", "INACTIVE", "WAITING", "WAITING_FOR_CLIENTS", "RECOVERING"];
    let at = known.iter().position(|status| *status == recovery.status).unwrap_or(known.len());
    at as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_for_other_mdts_counts_from_the_first_client() {
        let text = "status: WAITING\nnon-ready MDTs:  0000 000a\nrecovery_start: 17\ntime_waited: 7200\n";
        assert_eq!(parse(text).awaited_mdts, ["0000", "000a"]);
        for (uptime, waited) in [(9000, Some(7200)), (7201, None)] {
            assert_eq!(without_times_since_boot(parse(text), uptime).time_waited, waited);
        }
        assert!(parse("non-ready MDTs: unknown (not enough RAM)").awaited_mdts.is_empty());
    }

    #[test]
    fn states() {
        let text = "status: RECOVERING\nrecovery_start: 1620920843\ntime_remaining: 119\n\
            connected_clients: 3/7\n\
            req_replay_clients: 0\nlock_repay_clients: 0\ncompleted_clients: 3\nevicted_clients: 1\n";
        let expected = Recovery {
            status: "RECOVERING".into(),
            time_remaining: Some(119),
            connected_clients: Some(3),
            completed_clients: Some(3),
            evicted_clients: Some(1),
            total_clients: Some(7),
            duration: None,
            started_at: Some(1_620_920_843),
            ..Recovery::default()
        };
        assert_eq!(parse(text), expected);
        assert_eq!(code(&expected), 4);
        let complete = parse("status: COMPLETE\nrecovery_duration: 150\ncompleted_clients: 4/8\n");
        assert_eq!((code(&complete), complete.duration, complete.total_clients), (0, Some(150), Some(8)));
        assert_eq!(code(&parse("status: WAITING_FOR_CLIENTS")), 3);
        assert_eq!(code(&parse("status: ABORTED")), 5);
    }
}
