//! Alerts for a server that is down, with the progress of its failover, and for an observer that does not respond.

use coordinatool_ha_model::status::{AlertKind, HostState};

use super::Severity::{Critical, Warning};
use super::rules::AlertSubject;
use super::{Alert, Fault, Step, abbreviated_list};
use crate::events::Subsystem;
use crate::site::outage::{Fencing, Outage, Placement, Witness};
use crate::site::report::Recovery;
use crate::site::{Server, Site};
use crate::time::{span, time_of_day};

/// Returns one alert for each server that is down.
pub fn find(site: &Site) -> Vec<Alert> {
    site.outages().iter().map(|outage| server_down(site, outage)).collect()
}

fn server_down(site: &Site, outage: &Outage<'_>) -> Alert {
    let server = site.server(outage.server).map_or(outage.server, |(name, _)| name);
    let about = AlertSubject { part: Subsystem::Lustre, subject: server, page: "/server" };
    let is_unavailable =
        outage.targets.iter().any(|(_, placement)| matches!(placement, Placement::Unavailable));
    let text = format!("{}. {}", server_history(outage, site.recorded), failover_progress(outage));
    let alert =
        about.alert(if is_unavailable { Critical } else { Warning }, "down", text.trim_end().to_owned());
    // Once a target serves clients again, its further problems have other causes.
    let affected = outage.targets.iter().filter(|(_, placement)| !matches!(placement, Placement::Serving(_)));
    let alert = Alert {
        since: outage.since.unwrap_or(0),
        targets: affected.map(|(name, _)| (*name).to_owned()).collect(),
        steps: steps(outage),
        ..alert.reporting(Fault::ServerDown)
    };
    let file_systems =
        outage.targets.iter().filter_map(|(name, _)| Some(&*site.targets.get(*name)?.file_system));
    advise(alert.of(file_systems), outage, is_unavailable)
}

fn server_history(outage: &Outage<'_>, now: u64) -> String {
    let since = outage.since.map(|since| format!(" at {}", time_of_day(since, now))).unwrap_or_default();
    let fencing = match outage.fencing {
        Fencing::NotNeeded => return format!("the server was shut down{since}"),
        Fencing::Unknown => String::new(),
        Fencing::Pending => " and has not been fenced yet".to_owned(),
        Fencing::Failed => ", and fencing has failed".to_owned(),
        Fencing::Done(at) => format!(" and was fenced (powered off) at {}", time_of_day(at, now)),
    };
    format!("the server stopped responding{since}{fencing}")
}

/// Describes the targets that are furthest from serving clients again.
fn failover_progress(outage: &Outage<'_>) -> String {
    let mut unavailable = Vec::new();
    let mut recovering = Vec::new();
    let mut running = Vec::new();
    for (name, placement) in &outage.targets {
        match placement {
            Placement::Unavailable => unavailable.push((*name).to_owned()),
            Placement::Recovering(target, recovery) => recovering.push((target, recovery)),
            Placement::Started(server) => running.push(format!("{name} was started on {server}")),
            Placement::Serving(target) => {
                running.push(format!("{name} is serving clients on {}", target.server))
            }
        }
    }
    if !unavailable.is_empty() {
        return format!("Unavailable until failover: {}.", abbreviated_list(unavailable.into_iter()));
    }
    if let Some((target, recovery)) = recovering.iter().max_by_key(|(_, recovery)| recovery.time_remaining) {
        let others = match recovering.len() {
            1 => String::new(),
            count => format!(" In total, {count} targets are in recovery."),
        };
        let name = target.name();
        let progress = recovery_progress(recovery);
        return format!(
            "Failover succeeded: {name} is in recovery on {}{progress}.{others} Clients wait until recovery ends.",
            target.server
        );
    }
    if running.is_empty() {
        return String::new();
    }
    format!("Failover succeeded: {}.", abbreviated_list(running.into_iter()))
}

/// Returns a clause such as `, 14 of 24 clients, about 20 s left`.
pub fn recovery_progress(recovery: &Recovery) -> String {
    let clients = recovery.connected_clients.or(recovery.completed_clients).zip(recovery.total_clients);
    let clients = clients.map(|(connected, total)| format!(", {connected} of {total} clients"));
    let left = recovery.time_remaining.map(|left| format!(", about {} left", span(left)));
    clients.into_iter().chain(left).collect()
}

fn steps(outage: &Outage<'_>) -> Vec<Step> {
    let server = outage.server;
    let verb = if outage.fencing == Fencing::NotNeeded { "was shut down" } else { "stopped responding" };
    let mut steps: Vec<_> =
        outage.since.map(|at| Step { at, text: format!("{server} {verb}") }).into_iter().collect();
    if let Fencing::Done(at) = outage.fencing {
        steps.push(Step { at, text: format!("{server} was fenced (powered off)") });
    }
    for (name, placement) in &outage.targets {
        let (Placement::Recovering(target, _) | Placement::Serving(target)) = placement else { continue };
        let recovered_at = target.recovered_at();
        // A short recovery can end before the observer first reports the target.
        let mounted_at = recovered_at.map_or(target.since, |at| at.min(target.since));
        steps.push(Step { at: mounted_at, text: format!("{name} is mounted on {}", target.server) });
        steps.extend(
            recovered_at.map(|at| Step { at, text: format!("{name} completed recovery and serves clients") }),
        );
    }
    steps
}

fn advise(alert: Alert, outage: &Outage<'_>, is_unavailable: bool) -> Alert {
    const WAITING: &str = "Clients wait for these targets. Do not mount them by hand.";
    const REDUNDANCY: &str = "Find the cause in the server's log, then power it on to restore redundancy";
    let Witness::Manager { at, status } = outage.witness else {
        return match is_unavailable {
            true => alert.advise(&format!("{WAITING} To follow the failover, run:"), "pcs status --full"),
            false => alert.advise(&format!("{REDUNDANCY}."), ""),
        };
    };
    let power_on = format!("ctool ha power on {}", outage.server);
    let remedy =
        status.alerts.iter().find(|alert| alert.object == outage.server && alert.kind == AlertKind::HostLost);
    let alert = match (outage.fencing, remedy.and_then(|alert| alert.command.as_ref())) {
        // The remedy can be `confirm-off`, which causes a double mount if the server is still running.
        (_, Some(command)) if is_unavailable => alert.advise(
            &format!("{WAITING} If the failover does not start, make sure that the server is powered off, then run:"),
            command,
        ),
        _ if is_unavailable => alert.advise(&format!("{WAITING} To follow the failover, run:"), "ctool ha status"),
        (Fencing::NotNeeded, _) => alert.advise("To start the server again, run:", &power_on),
        (Fencing::Pending | Fencing::Failed, _) => alert.advise("Check the server's console and network.", ""),
        (Fencing::Done(_) | Fencing::Unknown, _) => alert.advise(&format!("{REDUNDANCY}:"), &power_on),
    };
    let action =
        alert.command.as_ref().and_then(|command| crate::actions::from_alert_command(at, status, command));
    Alert { action, ..alert }
}

/// Returns the one alert that stands for all targets of a server whose observer does not respond. It is
/// critical only if the server had targets and no cluster manager can tell whether they are still running.
pub fn observer_silent(site: &Site, name: &str, server: &Server, why: &str) -> Alert {
    // After a restart of the web UI, any target that no server has reported may be on this server.
    let last_server = if server.targets_read_at == 0 { "" } else { name };
    let unknown: Vec<_> = site.targets.values().filter(|target| target.server == last_server).collect();
    let managed = site.managed_host(name);
    let in_pacemaker = site.pacemaker_host(name);
    let mut text = format!("the observer is not responding: {why}");
    if managed.is_some_and(|host| host.state == HostState::Connected) {
        text += ". The HA manager reports that the server is up, so only monitoring is affected";
    } else if in_pacemaker.is_some_and(|host| host.online && !host.unclean) {
        text += ". Pacemaker last reported the server as online, so probably only monitoring is affected";
    }
    if !unknown.is_empty() {
        let names = abbreviated_list(unknown.iter().map(|target| target.name().to_owned()));
        text += &format!(". There is no current data for {names}.");
    }
    let may_be_outage = managed.is_none() && in_pacemaker.is_none() && !unknown.is_empty();
    let about = AlertSubject { part: Subsystem::Lustre, subject: name, page: "/server" };
    let alert = about.alert(if may_be_outage { Critical } else { Warning }, "lost", text).advise(
        "The observer is the service that collects the server's metrics. If the server is up, run on it:",
        "systemctl restart coordinatool-observer",
    );
    Alert {
        since: server.targets_read_at,
        targets: unknown.iter().map(|target| target.name().to_owned()).collect(),
        ..alert.reporting(Fault::ObserverSilent)
    }
}
