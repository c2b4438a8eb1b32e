//! The alerts for what clients experience, whether or not another rule knows the cause: lost connections,
//! and failed or slow probes.
//!
//! Clients also wait during every failover. These rules therefore skip a target that is unmounted or in
//! recovery, which has its own alert, and give its clients time to return afterwards.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_observer_api::network::ConnectionOwner;
use coordinatool_observer_api::probe::{ProbeFailure, ProbeStep};
use coordinatool_observer_api::source_name;

use super::Severity::Critical;
use super::target::{awaits_start, running_unobserved_since};
use super::{Alert, AlertSubject, Fault, abbreviated_list};
use crate::events::Subsystem;
use crate::metrics::ObjectKind;
use crate::site::health::probe::SlowProbe;
use crate::site::interval::Period;
use crate::site::target::{MountState, Target, split_name};
use crate::site::{LostConnection, Site};
use crate::units::duration;

/// A symptom raises an alert when it has lasted this long. One failed probe is not enough.
const MIN_SYMPTOM_SECONDS: u64 = 25;
/// The time that clients get to reconnect after a mount or a recovery.
pub(super) const RECONNECT_SECONDS: u64 = 40;

/// The hosts that have the same symptom with one target.
struct Reports<'a, Evidence> {
    hosts: Vec<&'a str>,
    since: u64,
    /// The evidence that the first host in `hosts` has reported.
    evidence: Evidence,
}

/// The reports by the name of their target or file system.
struct Symptoms<'a, Evidence>(BTreeMap<&'a str, Reports<'a, Evidence>>);

impl<'a, Evidence> Symptoms<'a, Evidence> {
    fn new() -> Self {
        Self(BTreeMap::new())
    }

    fn add(&mut self, subject: &'a str, host: &'a str, since: u64, evidence: Evidence) {
        let reports = self.0.entry(subject).or_insert(Reports { hosts: Vec::new(), since, evidence });
        reports.since = reports.since.min(since);
        if !reports.hosts.contains(&host) {
            reports.hosts.push(host);
        }
    }
}

impl<Evidence> Reports<'_, Evidence> {
    fn host_list(&self) -> String {
        abbreviated_list(self.hosts.iter().map(ToString::to_string))
    }
}

pub(crate) fn find(site: &Site) -> Vec<Alert> {
    let mut found = lost_connections(site);
    found.extend(failed_probes(site));
    found.extend(slow_probes(site));
    found
}

/// Returns whether a symptom deserves an alert. It must have lasted for `MIN_SYMPTOM_SECONDS`, and the target
/// must have been expected to serve clients when the symptom was last seen.
fn deserves_alert(site: &Site, target: &str, symptom: Period) -> bool {
    let has_lasted = symptom.to.saturating_sub(symptom.from) >= MIN_SYMPTOM_SECONDS;
    has_lasted && site.targets.get(target).is_none_or(|target| should_serve_at(site, target, symptom.to))
}

fn should_serve_at(site: &Site, target: &Target, time: u64) -> bool {
    match target.state {
        MountState::Mounted => {
            target.serving_since().is_some_and(|since| time >= since.saturating_add(RECONNECT_SECONDS))
        }
        // A target that has moved to a server without an observer looks unmounted here, but gets no "not
        // mounted" alert. Failed probes and lost connections must therefore raise alerts for this target.
        MountState::Unmounted => running_unobserved_since(site, target)
            .is_some_and(|since| time >= since.saturating_add(RECONNECT_SECONDS)),
        // If the target's state is unknown, the symptom is the only evidence of whether the target works.
        MountState::Unknown => {
            site.is_complete() && !site.is_stopped_deliberately(target) && !awaits_start(site, target)
        }
    }
}

fn mdts_should_serve_at(site: &Site, file_system: &str, time: u64) -> bool {
    let targets = site.targets.values().filter(|target| target.file_system == file_system);
    targets.filter(|target| target.kind == ObjectKind::Mdt).all(|mdt| should_serve_at(site, mdt, time))
}

fn server_of<'a>(site: &'a Site, target: &str) -> Option<&'a str> {
    let target = site.targets.get(target)?;
    if target.state == MountState::Unmounted {
        // The target has left the server on which it was last observed, so only a manager can know where it
        // runs.
        return Some(site.group_of(target)?.location.as_ref()?.as_str());
    }
    Some(target.server.as_str()).filter(|server| !server.is_empty())
}

/// Returns a phrase such as `this target on oss1`.
fn this_target(site: &Site, target: &str) -> String {
    server_of(site, target).map_or("this target".to_owned(), |server| format!("this target on {server}"))
}

/// Creates an alert about a target. This also works for a target that no server's observer has reported.
fn target_alert(target: &str, kind: Fault, rule: &str, text: String) -> Alert {
    AlertSubject::target(target)
        .alert(kind, rule, text)
        .with_targets([target])
        .with_file_systems(split_name(target).map(|(_, file_system)| file_system))
}

/// Returns one alert for each of these:
///
/// - a target that clients or MDTs cannot connect to
/// - a pair of a client and a target that is deactivated on that client
/// - a host that has lost its connections to the targets of several servers
fn lost_connections(site: &Site) -> Vec<Alert> {
    let mut found = Vec::new();
    let mut symptoms = Symptoms::new();
    for (name, host) in site.servers.iter().filter(|(_, host)| host.is_fresh(source_name::NETWORK)) {
        let mut lost_targets = Vec::new();
        for (target, connection) in host.lost_connections.iter() {
            // A deactivation is a setting and does not end by itself, so report it at once. Report it only
            // for a mounted target, because an OST that was removed stays deactivated forever.
            if connection.is_deactivated {
                if site.targets.get(target).is_some_and(|target| target.state == MountState::Mounted) {
                    found.push(deactivated_on_client(target, name).with_since(connection.since));
                }
                continue;
            }

            let period = Period { from: connection.since, to: host.read_at(source_name::NETWORK) };
            if !deserves_alert(site, target, period) {
                continue;
            }
            // An MDT that has just started is still trying the NIDs of each target.
            if connection.owner == ConnectionOwner::Mdt
                && split_name(target)
                    .is_some_and(|(_, file_system)| !mdts_should_serve_at(site, file_system, period.to))
            {
                continue;
            }

            symptoms.add(target, name, connection.since, connection);
            lost_targets.push(target.as_str());
        }
        found.extend(isolated_host(site, name, &lost_targets));
    }

    found.extend(symptoms.0.iter().map(|(target, reports)| unreachable(site, target, reports)));
    found
}

fn unreachable(site: &Site, target: &str, reports: &Reports<'_, &LostConnection>) -> Alert {
    let text = format!("{} cannot connect to {}", reports.host_list(), this_target(site, target));
    let consequence = match reports.evidence.owner {
        ConnectionOwner::Client => "Programs that use this target hang.",
        ConnectionOwner::Mdt => "The MDT cannot use this target, and clients may have the same problem.",
    };
    let advice = format!(
        "{consequence} Check the network between these hosts with lnetctl ping. To see which NIDs are tried, \
         run on {}:",
        reports.host_list()
    );

    target_alert(target, Fault::TargetUnreachable, "unreachable", text)
        .with_since(reports.since)
        .with_advice(advice)
        .with_command(format!("lctl get_param '*.{target}-*.import'"))
}

fn deactivated_on_client(target: &str, client: &str) -> Alert {
    let text = format!("target is deactivated on the client {client}, where its files return errors");
    target_alert(target, Fault::TargetAvoided, &format!("deactivated on {client}"), text)
        .with_advice(format!("If this is intended, mute the alert. Otherwise, run on {client}:"))
        .with_command(format!("lctl set_param '*.{target}-*.active=1'"))
}

/// Returns an alert for a host that has lost its connections to the targets of several servers. The fault is
/// then more likely at that host or its network than on each of the servers.
fn isolated_host(site: &Site, host: &str, lost_targets: &[&str]) -> Option<Alert> {
    let servers: BTreeSet<_> = lost_targets.iter().filter_map(|target| server_of(site, target)).collect();
    if servers.len() < 2 {
        return None;
    }

    let servers = abbreviated_list(servers.iter().map(ToString::to_string));
    let text = format!("this host cannot connect to targets on {servers}");
    let alert = AlertSubject::server(host)
        .graded_alert(Fault::Network, Critical, "isolated", text)
        .with_advice("Check this host's network, firewall and LNet routes. On this host, run:")
        .with_command("lnetctl net show -v")
        .with_targets(lost_targets.iter().copied())
        .with_file_systems(lost_targets.iter().filter_map(|target| Some(split_name(target)?.1)));
    Some(alert)
}

/// The failed probes or the slow probes, split by where the fault probably is: in one target, or in the file
/// system.
struct ProbeSymptoms<'a, Evidence> {
    of_targets: Symptoms<'a, Evidence>,
    of_file_systems: Symptoms<'a, Evidence>,
}

/// A step of a client's probe of one target, and the period in which it has failed or been slow.
#[derive(Clone, Copy)]
struct BadStep<'a> {
    client: &'a str,
    target: &'a str,
    step: ProbeStep,
    period: Period,
}

impl<'a, Evidence> ProbeSymptoms<'a, Evidence> {
    /// Keeps the steps that deserve an alert. Opening a file involves only MDTs. So if the probe of an OST
    /// has trouble opening its file, the symptom is recorded for the file system and not for the OST.
    fn new(site: &Site, bad_steps: impl IntoIterator<Item = (BadStep<'a>, Evidence)>) -> Self {
        let mut of_targets = Symptoms::new();
        let mut of_file_systems = Symptoms::new();
        for (BadStep { client, target, step, period }, evidence) in bad_steps {
            let Some((kind, file_system)) = split_name(target) else { continue };
            if !deserves_alert(site, target, period) {
                continue;
            }

            match (step, kind) {
                // A failure to create the probe's file usually means that the probe is not set up correctly.
                // `Site::checks` then reports the state of the probe as unknown.
                (ProbeStep::Create, _) => {}
                // The path of a probe's file can lead through any MDT.
                (ProbeStep::Open, _) if !mdts_should_serve_at(site, file_system, period.to) => {}
                (ProbeStep::Open, ObjectKind::Ost) => {
                    of_file_systems.add(file_system, client, period.from, evidence);
                }
                _ => of_targets.add(target, client, period.from, evidence),
            }
        }

        // If the probe of an MDT has the same symptom, that MDT explains the trouble with opening files. The
        // file system then needs no alert of its own.
        for (kind, file_system) in of_targets.0.keys().filter_map(|target| split_name(target)) {
            if kind == ObjectKind::Mdt {
                of_file_systems.0.remove(file_system);
            }
        }
        Self { of_targets, of_file_systems }
    }
}

/// Returns one alert for each target or file system whose probe fails, however many clients report that.
fn failed_probes(site: &Site) -> Vec<Alert> {
    // Collect the probes whose failures alternate with successes.
    let mut failures = Vec::new();
    for ((client, target), check) in &site.health.probes {
        if let Some((period, failure)) = check.recurring_failure() {
            failures.push((BadStep { client, target, step: failure.step, period }, failure));
        }
    }

    // Add the probes that are still failing in the latest reading.
    for (client, host) in site.servers.iter().filter(|(_, host)| host.is_fresh(source_name::PROBE)) {
        for result in &host.probe.targets {
            let Some(failure) = &result.failure else { continue };
            let to = host.read_at(source_name::PROBE);
            let period = Period { from: to.saturating_sub(failure.lasted_seconds), to };
            failures.push((BadStep { client, target: &result.target, step: failure.step, period }, failure));
        }
    }

    let ProbeSymptoms { of_targets, of_file_systems } = ProbeSymptoms::new(site, failures);
    let of_targets = of_targets.0.iter().map(|(target, reports)| failed_probe(site, target, reports));
    of_targets
        .chain(of_file_systems.0.iter().map(|(name, reports)| cannot_open(site, name, reports)))
        .collect()
}

fn failed_probe(site: &Site, target: &str, reports: &Reports<'_, &ProbeFailure>) -> Alert {
    let ProbeFailure { step, error, .. } = reports.evidence;
    let text = format!(
        "probe failed: {} from {} to {} fails: {error}",
        step_noun(*step),
        reports.host_list(),
        this_target(site, target)
    );
    let advice = format!("Programs that use this target hang or fail. {}", what_to_check(target, *step));

    target_alert(target, Fault::ProbeFailed, "probe", text)
        .with_since(reports.since)
        .with_advice(advice)
        .with_command("journalctl -k")
}

fn cannot_open(site: &Site, file_system: &str, reports: &Reports<'_, &ProbeFailure>) -> Alert {
    let text = format!("probe failed: {} cannot open files: {}", reports.host_list(), reports.evidence.error);
    let about = AlertSubject::new(Subsystem::Lustre, file_system, "/fs");
    with_mdts(about.alert(Fault::ProbeFailed, "probe", text), site, file_system).with_since(reports.since)
}

fn slow_open(site: &Site, file_system: &str, reports: &Reports<'_, SlowProbe>) -> Alert {
    let time = duration(reports.evidence.seconds);
    let text = format!("probe is slow: opening a file on {} takes {time}", reports.host_list());
    let about = AlertSubject::new(Subsystem::Lustre, file_system, "/fs");
    with_mdts(about.alert(Fault::ProbeSlow, "slow probe", text), site, file_system).with_since(reports.since)
}

/// Adds the MDTs of the file system, and the advice, to an alert about opening files.
fn with_mdts(mut alert: Alert, site: &Site, file_system: &str) -> Alert {
    let targets = site.targets.values().filter(|target| target.file_system == file_system);
    let mdts: Vec<_> = targets.filter(|target| target.kind == ObjectKind::Mdt).collect();
    if !mdts.is_empty() {
        let places = mdts.iter().map(|mdt| {
            format!("{} on {}", mdt.name(), server_of(site, mdt.name()).unwrap_or("an unknown server"))
        });
        alert.common.text += &format!("; this involves {}", abbreviated_list(places));
    }

    alert
        .with_advice("Check the metadata servers and the client. On each of them, run:")
        .with_command("journalctl -k")
        .with_targets(mdts.iter().map(|mdt| mdt.name()))
        .with_file_systems([file_system])
}

fn slow_probes(site: &Site) -> Vec<Alert> {
    let slow_steps = site.health.probes.iter().filter_map(|((client, target), check)| {
        let (period, evidence) = check.slow()?;
        Some((BadStep { client, target, step: evidence.step, period }, evidence))
    });

    let ProbeSymptoms { of_targets, of_file_systems } = ProbeSymptoms::new(site, slow_steps);
    let of_targets = of_targets.0.iter().map(|(target, reports)| slow_probe(site, target, reports));
    of_targets.chain(of_file_systems.0.iter().map(|(name, reports)| slow_open(site, name, reports))).collect()
}

fn slow_probe(site: &Site, target: &str, reports: &Reports<'_, SlowProbe>) -> Alert {
    let SlowProbe { step, seconds, usual_seconds } = reports.evidence;
    let mut text = format!(
        "probe is slow: {} from {} to {} takes {}",
        step_noun(step),
        reports.host_list(),
        this_target(site, target),
        duration(seconds)
    );
    if let Some(usual) = usual_seconds {
        text += &format!("; it usually takes {}", duration(usual));
    }

    target_alert(target, Fault::ProbeSlow, "slow probe", text)
        .with_since(reports.since)
        .with_advice(format!("Programs that use this target are delayed. {}", what_to_check(target, step)))
        .with_command("journalctl -k")
}

fn step_noun(step: ProbeStep) -> &'static str {
    match step {
        ProbeStep::Request => "a status request",
        ProbeStep::Write => "a small write",
        ProbeStep::Open | ProbeStep::Create | ProbeStep::Unknown => "a request",
    }
}

fn what_to_check(target: &str, step: ProbeStep) -> String {
    let suspects = match (step, split_name(target)) {
        (ProbeStep::Request, _) => {
            "The server answers a status request without disk I/O, so check the network and the server's \
             load."
                .to_owned()
        }
        // A barrier blocks all changes on the MDTs (`barrier_entry`, lustre/target/barrier.c).
        (_, Some((ObjectKind::Mdt, file_system))) => format!(
            "The target replies to status requests, so check its disks, its free space and its service \
             threads. If a snapshot was being taken, check on the MGS that its write barrier has ended: \
             lctl barrier_stat {file_system}."
        ),
        _ => "The target replies to status requests, so check its disks, its free space and its service \
              threads. If the network drops only large packets, check the MTU."
            .to_owned(),
    };
    format!("{suspects} On the target's server, run:")
}
