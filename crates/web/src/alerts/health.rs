//! The alerts for the findings of [`crate::site::health`], and for changelog backlogs.

use std::collections::{BTreeMap, BTreeSet};

use super::{Alert, AlertSubject, Fault, abbreviated_list};

use crate::events::Subsystem;
use crate::metrics::ObjectKind;
use crate::site::Site;
use crate::site::health::burst::{Burst, WINDOW_SECONDS};
use crate::site::health::queues::LongWait;
use crate::site::health::slow::{Comparison, Measure};
use crate::site::health::stall::Stall;
use crate::site::health::{Impairment, TargetHealth};
use crate::site::target::Target;
use crate::time::span;
use crate::units::Unit;

/// A slow target is probably overloaded and not faulty if its request rate is at least that of its peers
/// multiplied by this factor.
const OVERLOAD_FACTOR: f64 = 3.0;
/// The disks are not the cause of a slow target if their latency is below their usual latency multiplied by
/// this factor.
const USUAL_DISK_FACTOR: f64 = 2.0;
/// The number of uncleared changelog records that raises an alert, for an active and for an idle consumer.
const ACTIVE_BACKLOG_RECORDS: u64 = 10_000_000;
const IDLE_BACKLOG_RECORDS: u64 = 1_000_000;
const IDLE_CONSUMER_SECONDS: u64 = 600;

pub(crate) fn find(site: &Site) -> Vec<Alert> {
    let mut found: Vec<_> = impaired_targets(site).collect();
    found.extend(slow_file_systems(site));
    found.extend(overloaded_services(site));
    for mdt in site.targets.values().filter(|target| target.kind == ObjectKind::Mdt) {
        found.extend(changelog_backlogs(mdt));
    }
    found.extend(eviction_storms(site));
    found.extend(lnet_errors(site));
    found.extend(packet_loss(site));
    found
}

fn impaired_targets(site: &Site) -> impl Iterator<Item = Alert> {
    let mut slow_servers = SlowServers { site, by_file_system: BTreeMap::new() };
    site.health.targets.iter().filter_map(move |(name, health)| {
        let (since, impairment) = health.impairment()?;
        let target = site.targets.get(name)?;
        let alert = match impairment {
            Impairment::Stalled(stall) => stalled(target, stall),
            Impairment::Slow(measure, comparison) => {
                slow_target(&mut slow_servers, target, health, measure, comparison)
            }
        };
        Some(alert.with_since(since))
    })
}

/// Returns an alert for each file system in which at least half of the OSTs, or half of the MDTs, are slow.
/// The slow targets must be on more than one server.
fn slow_file_systems(site: &Site) -> Vec<Alert> {
    let mut slow_targets = BTreeMap::<(&str, &str), Vec<(&Target, u64)>>::new();
    for (name, health) in &site.health.targets {
        if let Some((since, Impairment::Slow(..))) = health.impairment()
            && let Some(target) = site.targets.get(name)
        {
            slow_targets.entry((&target.file_system, target.kind.name())).or_default().push((target, since));
        }
    }

    let mut found = Vec::new();
    for ((file_system, kind), slow) in slow_targets {
        let targets = site.targets.values().filter(|target| target.file_system == file_system);
        let total = targets.filter(|target| target.kind.name() == kind).count();
        let servers: BTreeSet<_> = slow.iter().map(|(target, _)| target.server.clone()).collect();
        if 2 * slow.len() < total || servers.len() < 2 {
            continue;
        }

        let servers = abbreviated_list(servers.into_iter());
        let text = format!("file system is slow: {} of {total} {kind}s are slow, on {servers}", slow.len());
        let alert = AlertSubject::new(Subsystem::Lustre, file_system, "/fs")
            .alert(Fault::FileSystemSlow, &format!("slow {kind}s"), text)
            .with_since(slow.iter().map(|(_, since)| *since).min().unwrap_or(0))
            .with_file_systems([file_system])
            .with_targets(slow.iter().map(|(target, _)| target.name()));
        found.push(alert);
    }
    found
}

fn overloaded_services(site: &Site) -> impl Iterator<Item = Alert> {
    site.health.queues.iter().filter_map(|((name, service), check)| {
        let (period, wait) = check.confirmed()?;
        let server = site.servers.get(name)?;
        let alert = match wait {
            LongWait::RateLimit => rate_limit(name, service),
            LongWait::NoFreeThread { microseconds } => overload(name, service, microseconds),
        };
        let alert = alert
            .with_since(period.from)
            .with_targets(server.targets.keys().map(String::as_str))
            .with_file_systems(server.file_systems());
        Some(alert)
    })
}

fn overload(server: &str, service: &str, wait_microseconds: f64) -> Alert {
    let wait = latency(wait_microseconds);
    let text = format!("server is overloaded: requests wait {wait} for a thread of {service}");
    AlertSubject::server(server)
        .alert(Fault::ServerOverloaded, &format!("queue {service}"), text)
        .with_command(format!("lctl get_param '*.*.{service}.threads_*' '*.*.{service}.nrs_policies'"))
}

/// The alert for a rate limit has its own key, so that a site that limits rates on purpose can mute it and
/// still see an overload.
fn rate_limit(server: &str, service: &str) -> Alert {
    let text =
        format!("an NRS policy delays requests to the service {service}, although its threads are idle");
    let advice = "The users or jobs that the policy limits are slow. If this is intended, mute the alert. To \
                  list the policies and their rules, run on that server:";
    AlertSubject::server(server)
        .alert(Fault::ServerOverloaded, &format!("rate limit {service}"), text)
        .with_advice(advice)
        .with_command(format!("lctl get_param '*.*.{service}.nrs_policies' '*.*.{service}.nrs_tbf_rule'"))
}

pub(super) fn target_alert(target: &Target, kind: Fault, rule: &str, text: impl Into<String>) -> Alert {
    AlertSubject::target(target.name()).alert(kind, rule, text).with_file_systems([&*target.file_system])
}

fn stalled(target: &Target, stall: Stall) -> Alert {
    let (evidence, suspects) = match stall {
        Stall::Disk => {
            ("requests are waiting, but its disk completes none", "the disk, its controller and its cables")
        }
        Stall::Commit => ("its ZFS pool is stuck writing one transaction group", "the disks of the pool"),
        Stall::Writes => {
            ("writes are waiting, but none completes", "for a hung disk, hung threads or a network fault")
        }
        Stall::Silent => {
            ("it handles no requests, while its peers do", "for a network fault or hung threads")
        }
    };
    let advice = format!("Programs that use this target hang. Check {suspects}. On {}, run:", target.server);
    target_alert(target, Fault::TargetStalled, "stalled", format!("target is stalled: {evidence}"))
        .with_advice(advice)
        .with_command("journalctl -k")
}

/// Returns the alert for a target that was already found to be slow. The advice depends on whether the
/// target's load explains its latency.
fn slow_target<'a>(
    slow_servers: &mut SlowServers<'a>,
    target: &'a Target,
    health: &TargetHealth,
    measure: Measure,
    comparison: Comparison,
) -> Alert {
    let mut text = format!("target is slow: it takes {} per {}", latency(comparison.latency), measure.noun());
    if let Some(peers) = comparison.faster_peers() {
        text += &format!("; its peers take {}", latency(peers));
    } else if let Some(usual) = comparison.usual {
        text += &format!("; it usually takes {}", latency(usual));
    }

    // A target can be slow although its disks are not. Lustre's time for a read includes the transfer to the
    // client, and a request also waits for locks and for the CPU.
    if measure != Measure::Disk && are_disks_as_usual(health) {
        let next_step = match slow_servers.other_than_that_of(target) {
            Some(other) => format!(
                "Its disks are as fast as usual, and targets on {other} are slow too. So check the network \
                 and the clients first, and then the top jobs."
            ),
            None => "Its disks are as fast as usual, so check the top jobs on the target's page. Also check \
                     the server's network and CPU."
                .to_owned(),
        };
        let advice =
            format!("Programs that use this target are delayed. {next_step} On {}, run:", target.server);
        let alert = target_alert(target, Fault::TargetSlow, "slow", text);
        return alert.with_advice(advice).with_command("journalctl -k");
    }

    // The load shows whether a target is overloaded or faulty, but only if the target's peers are busy too.
    let load_factor = if comparison.peers.is_some() { load_relative_to_peers(target, health) } else { None };
    let next_step = match load_factor {
        _ if comparison.has_load_fallen => {
            "Its load has fallen at the same time, so check for a failing disk or a RAID rebuild."
        }
        Some(factor) if factor >= OVERLOAD_FACTOR => {
            "It receives far more requests than its peers, so check the top jobs on its page."
        }
        Some(_) => "Its load does not explain this, so check for a failing disk or a RAID rebuild.",
        None => "Check the top jobs on its page, and check for a failing disk or a RAID rebuild.",
    };
    let advice = format!(
        "Programs that use this target are delayed. {next_step} To watch the disks, run on {}:",
        target.server
    );

    let command = if target.is_on_zfs() { "zpool iostat -vl 5" } else { "iostat -xN 5" };
    target_alert(target, Fault::TargetSlow, "slow", text).with_advice(advice).with_command(command)
}

/// The servers with a target that is slow, or slower than usual. The set is computed at most once per file
/// system, because a network fault can make thousands of targets slow.
struct SlowServers<'a> {
    site: &'a Site,
    by_file_system: BTreeMap<&'a str, BTreeSet<&'a str>>,
}

impl<'a> SlowServers<'a> {
    /// Returns a server that has a slow target of the same file system as `target`, and is not the server of
    /// `target`.
    fn other_than_that_of(&mut self, target: &'a Target) -> Option<&'a str> {
        let site = self.site;
        let servers = self.by_file_system.entry(&target.file_system).or_insert_with(|| {
            let targets = site.targets.values().filter(|other| other.file_system == target.file_system);
            targets
                .filter(|other| {
                    site.health.impairment(other.name()).is_some() || site.slowdown(other).is_some()
                })
                .map(|other| other.server.as_str())
                .collect()
        });
        servers.iter().copied().find(|server| *server != target.server)
    }
}

fn are_disks_as_usual(health: &TargetHealth) -> bool {
    let Some(disks) = health.latency(Measure::Disk).current() else { return false };
    disks.usual.is_some_and(|usual| disks.latency < usual * USUAL_DISK_FACTOR)
}

fn latency(microseconds: f64) -> String {
    Unit::Microseconds.show(microseconds as f32)
}

/// Returns the target's request rate divided by the median of its peers.
fn load_relative_to_peers(target: &Target, health: &TargetHealth) -> Option<f64> {
    let own = target.request_rate()?;
    Some(own / health.peers.request_rate(own)?)
}

fn changelog_backlogs(target: &Target) -> impl Iterator<Item = Alert> {
    let backlogs = target.facts.changelog.iter().flat_map(|changelog| changelog.backlogs());
    backlogs.filter_map(|(user, records)| {
        let is_idle = user.idle_seconds.is_some_and(|idle| idle >= IDLE_CONSUMER_SECONDS);
        let threshold = if is_idle { IDLE_BACKLOG_RECORDS } else { ACTIVE_BACKLOG_RECORDS };
        let records = Unit::Count.show(records.filter(|records| *records >= threshold)? as f32);

        let text = format!("changelog backlog: the consumer {} has not cleared {records} records", user.id);
        let advice =
            format!("{} To list the consumers, run on {}:", Fault::ChangelogBacklog.advice(), target.server);
        let alert = target_alert(target, Fault::ChangelogBacklog, &format!("changelog {}", user.id), text);
        Some(alert.with_advice(advice).with_command("lctl get_param 'mdd.*.changelog_users'"))
    })
}

/// Returns the alerts for targets that evict many clients. There is only one alert per file system, because
/// all targets of a file system evict the same clients.
fn eviction_storms(site: &Site) -> impl Iterator<Item = Alert> {
    let mut by_file_system = BTreeMap::<&str, Vec<(&Target, &Burst)>>::new();
    for (name, health) in &site.health.targets {
        if health.evictions.since().is_some()
            && let Some(target) = site.targets.get(name)
        {
            by_file_system.entry(&target.file_system).or_default().push((target, &health.evictions));
        }
    }
    by_file_system.into_iter().filter_map(|(file_system, targets)| eviction_storm(file_system, &targets))
}

/// Returns the alert for the `targets` of a file system that are evicting many clients, or `None` if there
/// are none. It describes the target that has evicted the most.
fn eviction_storm(file_system: &str, targets: &[(&Target, &Burst)]) -> Option<Alert> {
    let since = targets.iter().filter_map(|(_, evictions)| evictions.since()).min()?;
    let (worst, evictions) = targets.iter().max_by_key(|(_, evictions)| evictions.count())?;

    let window = span(WINDOW_SECONDS);
    let mut text =
        format!("eviction storm: {} evicted {} clients in {window}", worst.name(), evictions.count());
    if targets.len() > 1 {
        text += &format!("; {} targets are affected", targets.len());
    }
    let advice = format!(
        "Evicted clients lose unwritten data. Check for a network fault or crashed clients. To list the \
         clients, run on {}:",
        worst.server
    );

    let alert = AlertSubject::new(Subsystem::Lustre, file_system, "/fs")
        .alert(Fault::Evictions, "evictions", text)
        .with_since(since)
        .with_advice(advice)
        .with_command("journalctl -k | grep -i evict")
        .with_file_systems([file_system])
        .with_targets(targets.iter().map(|(target, _)| target.name()));
    Some(Alert { servers: vec![worst.server.clone()], ..alert })
}

fn lnet_errors(site: &Site) -> impl Iterator<Item = Alert> {
    site.health.lnet_errors.iter().filter_map(|((server, nid), errors)| {
        let since = errors.since()?;
        let window = span(WINDOW_SECONDS);
        let text =
            format!("LNet errors: {} messages on {nid} failed or were dropped in {window}", errors.count());
        let alert = AlertSubject::server(server)
            .alert(Fault::Network, &format!("lnet-errors {nid}"), text)
            .with_since(since)
            .with_advice("Check the cable and the switch port. On that server, run:")
            .with_command("lnetctl net show -v 4")
            .with_file_systems(site.servers.get(server)?.file_systems());
        Some(alert)
    })
}

fn packet_loss(site: &Site) -> impl Iterator<Item = Alert> {
    site.health.packet_loss.iter().filter_map(|(host, check)| {
        let (period, share) = check.confirmed()?;
        let percent = share * 100.0;
        let text =
            format!("the network loses packets: this host retransmits {percent:.0} % of its TCP segments");
        let advice = "Transfers from this host are slow. Check its cable, its switch port and the MTU. If \
             several hosts have this alert, check the switch and the host that receives their data. On \
             this host, run:";
        let alert = AlertSubject::server(host)
            .alert(Fault::Network, "packet loss", text)
            .with_since(period.from)
            .with_advice(advice)
            .with_command("ss -ti '( sport = :988 or dport = :988 )'")
            .with_file_systems(site.servers.get(host)?.file_systems());
        Some(alert)
    })
}
