//! The alert for a target in recovery. Two states of a recovery have no timeout
//! (`target_recovery_overseer`, lustre/ldlm/ldlm_lib.c), and need an administrator if they last.

use coordinatool_observer_api::targets::Recovery;

use super::Severity::{Critical, Warning};
use super::{Alert, AlertSubject, Fault, abbreviated_list};
use crate::site::target::Target;
use crate::time::span;

/// How long a recovery may stay in a state that has no timeout. A short stay is normal, because every
/// recovery passes through these states.
const MAX_WAIT_SECONDS: u64 = 180;
/// The default of `recovery_time_hard` (`OBD_RECOVERY_TIME_HARD`, lustre/include/obd_support.h).
const MAX_RECOVERY_SECONDS: u64 = 900;

pub(super) fn in_recovery(target: &Target) -> Option<Alert> {
    let recovery = target.recovery()?;
    let seconds = duration(target, recovery);
    let (max_seconds, advice) = limit_and_advice(recovery, seconds);

    let mut text = format!("target is in recovery{}", progress(target, recovery));
    let mut severity = Warning;
    if seconds > max_seconds {
        text += &format!("; clients have been waiting for {}", span(seconds));
        severity = Critical;
    }

    // List the awaited MDTs as targets of the alert. If one of them is down, the alert then joins that MDT's
    // incident.
    let awaited = awaited_mdts(target, recovery);
    let alert = AlertSubject::target(target.name())
        .graded_alert(Fault::Recovery, severity, "recovery", text)
        .with_since(target.since)
        .with_advice(format!("{advice} To follow the recovery, run on {}:", target.server))
        .with_command(format!("lctl get_param '*.{}.recovery_status'", target.name()))
        .with_targets(awaited.iter().map(String::as_str));
    Some(Alert { servers: vec![target.server.clone()], ..alert })
}

/// The recovery can have begun before the web UI first saw the target.
fn duration(target: &Target, recovery: &Recovery) -> u64 {
    let reported = recovery.time_waited.or(recovery.started_at.map(|at| target.read_at.saturating_sub(at)));
    target.read_at.saturating_sub(target.since).max(reported.unwrap_or(0))
}

/// Returns the seconds after which the current state of a recovery is abnormal, and the advice for it.
fn limit_and_advice(recovery: &Recovery, seconds: u64) -> (u64, &'static str) {
    match recovery.status.as_str() {
        "WAITING" => (
            MAX_WAIT_SECONDS,
            "This MDT needs the update logs of all MDTs, and waits for them without a timeout. Make sure \
             that the other MDTs are mounted and can be reached from this server.",
        ),
        "WAITING_FOR_CLIENTS" => (
            MAX_WAIT_SECONDS,
            "The recovery timeout starts only when a client connects. If no client connects, check the \
             network. Also check that this server is a service node of the target.",
        ),
        _ if seconds > MAX_RECOVERY_SECONDS => (
            MAX_RECOVERY_SECONDS,
            "Recovery has exceeded its default time limit. Check the server's kernel log for hung threads, \
             and check the target's disks.",
        ),
        _ => (
            MAX_RECOVERY_SECONDS,
            "Clients wait until recovery ends. Recovery ends when all clients have reconnected, or when it \
             times out. At the timeout, the target evicts the missing clients.",
        ),
    }
}

/// Returns a clause such as `, 14 of 24 clients, about 20 s left`.
pub(super) fn progress(target: &Target, recovery: &Recovery) -> String {
    let awaited = awaited_mdts(target, recovery);
    if !awaited.is_empty() {
        return format!(", waiting for {}", abbreviated_list(awaited.into_iter()));
    }
    if recovery.status == "WAITING_FOR_CLIENTS" {
        return ", waiting for the first client".to_owned();
    }

    let clients = recovery.connected_clients.or(recovery.completed_clients).zip(recovery.total_clients);
    let clients = clients.map(|(connected, total)| format!(", {connected} of {total} clients"));
    let left = recovery.time_remaining.map(|left| format!(", about {} left", span(left)));
    clients.into_iter().chain(left).collect()
}

/// Returns the names of the other MDTs that `target` is waiting for.
fn awaited_mdts(target: &Target, recovery: &Recovery) -> Vec<String> {
    let names = recovery.awaited_mdts.iter().map(|index| format!("{}-MDT{index}", target.file_system));
    names.filter(|name| name != target.name()).collect()
}
