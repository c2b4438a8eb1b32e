//! Alerts for a server that is down, with the progress of its failover, and for an observer that does not
//! respond.

use coordinatool_ha_api::status::{AlertKind, HostState};
use coordinatool_observer_api::source_name;
use coordinatool_observer_api::targets::Recovery;

use super::Severity::{Critical, Warning};
use super::target::awaits_start;
use super::{Alert, AlertSubject, Fault, Step, abbreviated_list, ha, recovery};
use crate::site::outage::{Fencing, Outage, OutageCause, OutageEvidence, Placement};
use crate::site::target::Target;
use crate::site::{Server, Site};
use crate::time::time_of_day;

/// Returns one alert for each server that is down.
pub(crate) fn find(site: &Site) -> Vec<Alert> {
    site.outages().iter().map(|outage| server_down(site, outage)).collect()
}

fn server_down(site: &Site, outage: &Outage<'_>) -> Alert {
    let server = site.server(outage.server).map_or(outage.server, |(name, _)| name);
    let severity = if outage.has_unavailable_targets() { Critical } else { Warning };
    let text = format!("{}. {}", server_history(outage, site.recorded), failover_progress(outage));

    // Once a target serves clients again, its further problems have other causes.
    let affected = outage.targets.iter().filter(|(_, placement)| !matches!(placement, Placement::Serving(_)));
    let file_systems =
        outage.targets.iter().filter_map(|(name, _)| Some(&*site.targets.get(*name)?.file_system));

    let alert = AlertSubject::server(server)
        .graded_alert(Fault::ServerDown, severity, "down", text.trim_end())
        .with_since(outage.since.unwrap_or(0))
        .with_targets(affected.map(|(name, _)| *name))
        .with_file_systems(file_systems);
    with_next_step(Alert { steps: steps(outage), ..alert }, outage)
}

fn server_history(outage: &Outage<'_>, now: u64) -> String {
    let since = outage.since.map(|since| format!(" at {}", time_of_day(since, now))).unwrap_or_default();
    let fencing = match outage.fencing {
        Fencing::NotNeeded | Fencing::Unknown => String::new(),
        Fencing::Pending => " and has not been fenced yet".to_owned(),
        Fencing::Failed => ", and fencing has failed".to_owned(),
        Fencing::Done(at) => format!(" and was fenced (powered off) at {}", time_of_day(at, now)),
    };
    format!("the server {}{since}{fencing}", first_step(outage))
}

/// Describes how the outage began, as the rest of a sentence about the server.
fn first_step(outage: &Outage<'_>) -> &'static str {
    match (outage.cause, outage.fencing) {
        (OutageCause::Operator, _) => "was taken down by an operator",
        (OutageCause::Server, Fencing::NotNeeded) => "was shut down",
        (OutageCause::Server, _) => "stopped responding",
    }
}

/// Describes the targets that are furthest from serving clients again.
///
/// Only one kind is described: unavailable targets, or else those in recovery, or else the running ones. The
/// text is empty if the server had no targets.
fn failover_progress(outage: &Outage<'_>) -> String {
    let mut unavailable = Vec::new();
    let mut recovering = Vec::new();
    let mut running = Vec::new();
    for (name, placement) in &outage.targets {
        match *placement {
            Placement::Unavailable => unavailable.push((*name).to_owned()),
            Placement::Recovering(target, recovery) => recovering.push((target, recovery)),
            Placement::Started(server) => running.push(format!("{name} was started on {server}")),
            Placement::Serving(target) => {
                running.push(format!("{name} is serving clients on {}", target.server))
            }
        }
    }

    if !unavailable.is_empty() {
        format!("Unavailable until failover: {}.", abbreviated_list(unavailable.into_iter()))
    } else if let Some(text) = longest_recovery(&recovering) {
        text
    } else if !running.is_empty() {
        format!("Failover succeeded: {}.", abbreviated_list(running.into_iter()))
    } else {
        String::new()
    }
}

/// Describes the recovery with the most time left. Returns `None` if there is no recovery.
fn longest_recovery(recovering: &[(&Target, &Recovery)]) -> Option<String> {
    let (target, recovery) = recovering.iter().max_by_key(|(_, recovery)| recovery.time_remaining)?;
    let total = match recovering.len() {
        1 => String::new(),
        count => format!(" In total, {count} targets are in recovery."),
    };
    Some(format!(
        "Failover succeeded: {} is in recovery on {}{}.{total} Clients wait until recovery ends.",
        target.name(),
        target.server,
        recovery::progress(target, recovery)
    ))
}

fn steps(outage: &Outage<'_>) -> Vec<Step> {
    let server = outage.server;
    let mut steps = Vec::new();
    if let Some(at) = outage.since {
        steps.push(Step { at, text: format!("{server} {}", first_step(outage)) });
    }
    if let Fencing::Done(at) = outage.fencing {
        steps.push(Step { at, text: format!("{server} was fenced (powered off)") });
    }

    for (name, placement) in &outage.targets {
        let (Placement::Recovering(target, _) | Placement::Serving(target)) = placement else { continue };
        let recovered_at = target.recovered_at();
        // A short recovery can end before the observer first reports the target.
        let mounted_at = recovered_at.map_or(target.since, |at| at.min(target.since));
        steps.push(Step { at: mounted_at, text: format!("{name} is mounted on {}", target.server) });
        if let Some(at) = recovered_at {
            steps.push(Step { at, text: format!("{name} completed recovery and serves clients") });
        }
    }
    steps
}

/// Adds the advice and the suggested command to the alert of an outage. They are about the failover while any
/// target is unavailable, and afterwards about starting the server again.
fn with_next_step(alert: Alert, outage: &Outage<'_>) -> Alert {
    const WAITING: &str = "Clients wait for these targets. Do not mount them by hand.";
    const REDUNDANCY: &str = "Find the cause in the server's log, then power the server on to restore \
                              redundancy";

    // Without an HA manager, the evidence comes from Pacemaker or from targets that have moved.
    let OutageEvidence::Manager { at, status } = outage.evidence else {
        if outage.has_unavailable_targets() {
            let advice = format!("{WAITING} To follow the failover, run:");
            return alert.with_advice(advice).with_command("pcs status --full");
        }
        return alert.with_advice(format!("{REDUNDANCY}."));
    };

    if outage.has_unavailable_targets() {
        let mut reported = status.alerts.iter();
        let host_lost =
            reported.find(|alert| alert.object == outage.server && alert.kind == AlertKind::HostLost);
        let Some(remedy) = host_lost.and_then(|alert| ha::suggested_action(at, status, alert)) else {
            let advice = format!("{WAITING} To follow the failover, run:");
            return alert.with_advice(advice).with_command("ctool ha status");
        };
        // The remedy can be `confirm-off`, which causes a double mount if the server is still running.
        let warning = "If the failover does not start, make sure that the server is powered off, then run:";
        return alert.with_advice(format!("{WAITING} {warning}")).with_action(Some(remedy));
    }

    // All targets run on other servers, so the only remaining task is to start this server again.
    let power_on = Some(ha::power_on(at, status, outage.server));
    match outage.fencing {
        Fencing::NotNeeded => alert.with_advice("To start the server again, run:").with_action(power_on),
        // The server is not known to be off, so there is nothing to power on yet.
        Fencing::Pending | Fencing::Failed => alert.with_advice("Check the server's console and network."),
        Fencing::Done(_) | Fencing::Unknown => {
            alert.with_advice(format!("{REDUNDANCY}:")).with_action(power_on)
        }
    }
}

/// Returns the targets that are, or may be, on a server whose observer does not respond.
fn targets_without_data<'a>(site: &'a Site, name: &str, server: &Server) -> Vec<&'a str> {
    // If the observer has not responded since the web UI started, any target that no other server has
    // reported could be on this server.
    let has_never_reported = server.targets_read_at == 0;
    let targets = site
        .targets
        .values()
        .filter(|target| if has_never_reported { target.server.is_empty() } else { target.server == name });
    targets.map(|target| target.name()).collect()
}

fn does_a_probe_fail(site: &Site, target: &str) -> bool {
    let clients = site.servers.values().filter(|client| client.is_fresh(source_name::PROBE));
    clients.filter_map(|client| client.probe.result_of(target)).any(|result| result.failure.is_some())
}

/// Returns the alert for a server whose observer does not respond. This single alert covers all targets of
/// the server. It is critical only if the server had targets and no cluster manager can tell whether they are
/// still running.
pub(crate) fn observer_silent(site: &Site, name: &str, server: &Server, why: &str) -> Alert {
    let unknown_targets = targets_without_data(site, name, server);
    let in_manager = site.managed_host(name);
    let in_pacemaker = site.pacemaker_host(name);

    let mut text = format!("the observer is not responding: {why}");
    let mut targets = unknown_targets.iter().filter_map(|name| site.targets.get(*name));
    if targets.any(|target| awaits_start(site, target)) {
        text += ". The HA manager reports that the server is up";
    } else if unknown_targets.iter().any(|target| does_a_probe_fail(site, target)) {
        text += ". A client cannot use its targets either";
    } else if in_manager.is_some_and(|host| host.state == HostState::Connected) {
        text += ". The HA manager reports that the server is up, so only monitoring is affected";
    } else if in_pacemaker.is_some_and(|host| host.online && !host.unclean) {
        text += ". Pacemaker last reported the server as online, so probably only monitoring is affected";
    }
    if !unknown_targets.is_empty() {
        let names = abbreviated_list(unknown_targets.iter().map(ToString::to_string));
        text += &format!(". There is no current data for {names}.");
    }

    let may_be_outage = in_manager.is_none() && in_pacemaker.is_none() && !unknown_targets.is_empty();
    let alert = AlertSubject::server(name)
        .graded_alert(Fault::ObserverSilent, if may_be_outage { Critical } else { Warning }, "lost", text)
        .with_since(server.targets_read_at)
        .with_targets(unknown_targets);
    if server.has_tls_mismatch {
        return alert.with_advice(
            "The observer is running, but its TLS settings do not match those of the web UI. If the \
             observers have --certificate, set `observe_tls: yes` in web.conf, and issue all certificates \
             from one authority.",
        );
    }
    alert.with_command("systemctl restart coordinatool-observer")
}
