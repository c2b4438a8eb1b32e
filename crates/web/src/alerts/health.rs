//! The alerts for the findings of [`crate::site::health`], and for changelog backlogs.

use std::collections::BTreeMap;

use super::Alert;
use super::Severity::{Critical, Warning};
use super::fault::Fault;
use super::rules::AlertSubject;
use crate::events::Subsystem;
use crate::metrics::Kind;
use crate::site::Site;
use crate::site::health::burst::{Burst, WINDOW_SECONDS};
use crate::site::health::slow::{Comparison, Measure};
use crate::site::health::stall::Stall;
use crate::site::health::verdict::Verdict;
use crate::site::health::{Impairment, TargetHealth};
use crate::site::target::{State, Target};
use crate::time::span;
use crate::units::Unit;

/// A slow target with this many times the requests of its peers is probably overloaded and not faulty.
const OVERLOAD_FACTOR: f64 = 3.0;
/// The number of uncleared changelog records that raises an alert, for an active and for an idle consumer.
const ACTIVE_BACKLOG_RECORDS: u64 = 10_000_000;
const IDLE_BACKLOG_RECORDS: u64 = 1_000_000;
const IDLE_CONSUMER_SECONDS: u64 = 600;

pub fn find(site: &Site) -> Vec<Alert> {
    let mut found = Vec::new();
    let mut add = |target: &Target, alert: Alert| found.push(alert.of([&*target.file_system]));
    for (name, health) in &site.health.targets {
        let Some((since, impairment)) = health.impairment() else { continue };
        let Some(target) = site.targets.get(name) else { continue };
        let alert = match impairment {
            Impairment::Stalled(stall) => stalled(target, stall).reporting(Fault::TargetStalled),
            Impairment::Slow(measure, comparison) => {
                slow(target, health, measure, comparison).reporting(Fault::TargetSlow)
            }
        };
        add(target, Alert { since, ..alert });
    }
    for (name, verdicts) in &site.health.verdicts {
        // An OST that was removed stays deactivated on the MDTs forever.
        let Some(target) = site
            .targets
            .get(name)
            .filter(|target| target.state != State::Unmounted && !target.server.is_empty())
        else {
            continue;
        };
        let alerts =
            verdicts.iter().filter_map(|(verdict, servers)| reported(target, *verdict, &servers.join(", ")));
        alerts.for_each(|alert| add(target, alert));
    }
    for target in site.targets.values().filter(|target| target.kind == Kind::Mdt) {
        changelog_backlogs(target).for_each(|alert| add(target, alert));
    }
    found.extend(eviction_storms(site));
    found.extend(lnet_errors(site));
    found
}

fn about(target: &Target) -> AlertSubject<'_> {
    AlertSubject { part: Subsystem::Lustre, subject: target.name(), page: "/target" }
}

fn stalled(target: &Target, stall: Stall) -> Alert {
    let (evidence, suspects) = match stall {
        Stall::Disk => {
            ("requests are waiting, but its disk completes none", "the disk, its controller and its cables")
        }
        Stall::Writes => {
            ("writes are waiting, but none completes", "for a hung disk, hung threads or a network fault")
        }
        Stall::Silent => {
            ("it handles no requests, while its peers do", "for a network fault or hung threads")
        }
    };
    let advice = format!("Programs that use this target hang. Check {suspects}. On {}, run:", target.server);
    about(target)
        .alert(Critical, "stalled", format!("target is stalled: {evidence}"))
        .advise(&advice, "journalctl -k")
}

fn slow(target: &Target, health: &TargetHealth, measure: Measure, comparison: Comparison) -> Alert {
    let show = |latency: f64| Unit::Microseconds.show(latency as f32);
    let mut text = format!("target is slow: it takes {} per {}", show(comparison.latency), measure.noun());
    if let Some(peers) = comparison.peers {
        text += &format!("; its peers take {}", show(peers));
    } else if let Some(usual) = comparison.usual {
        text += &format!("; it usually takes {}", show(usual));
    }
    let load_factor = comparison
        .peers
        .and(target.request_rate())
        .and_then(|own| Some(own / health.peers.request_rate(own)?));
    let next_step = match load_factor {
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
    let command =
        if target.facts.backend.as_deref() == Some("zfs") { "zpool iostat -vl 5" } else { "iostat -xN 5" };
    about(target).alert(Warning, "slow", text).advise(&advice, command)
}

fn reported(target: &Target, verdict: Verdict, servers: &str) -> Option<Alert> {
    let name = target.name();
    let service = if target.kind == Kind::Ost { "obdfilter" } else { "mdt" };
    let undo = "If this is intended, mute the alert. Otherwise";
    let (kind, text, advice, command) = match verdict {
        Verdict::DiskReadOnly => (
            "disk-read-only",
            "target is read-only: its backing file system rejects writes",
            "The usual cause is a disk error, which requires a file system check. To find the error",
            "journalctl -k".to_owned(),
        ),
        Verdict::Unhealthy => (
            "unhealthy",
            "Lustre reports this target as unhealthy",
            "The usual cause is a disk error that made the target read-only. To find the error",
            "journalctl -k".to_owned(),
        ),
        Verdict::Deactivated => (
            "deactivated",
            "target is deactivated: an MDT neither creates nor deletes objects on it",
            undo,
            format!("lctl set_param 'osp.{name}-*.active=1'"),
        ),
        Verdict::ReadOnly => (
            "read-only",
            "target is set to read-only",
            undo,
            format!("lctl set_param {service}.{name}.readonly=0"),
        ),
        Verdict::Degraded => (
            "degraded",
            "target is marked as degraded, so new files avoid it",
            "RAID monitors set this flag during a rebuild. If the array is healthy again",
            format!("lctl set_param {service}.{name}.degraded=0"),
        ),
        // The pattern also matches `no_precreate`, the name up to Lustre 2.15.
        Verdict::NoCreate => (
            "no-create",
            "target gets no new objects: no_create is set",
            undo,
            format!("lctl set_param '{service}.{name}.no_*create=0'"),
        ),
        // 20000 is the default, `OST_MAX_PRECREATE`.
        Verdict::NoPrecreate => (
            "no-precreate",
            "target gets no new objects: max_create_count is 0 on an MDT",
            undo,
            format!("lctl set_param 'osp.{name}-*.max_create_count=20000'"),
        ),
        // The alerts for space and inode usage cover this state.
        Verdict::NoSpace => return None,
    };
    let (severity, fault) =
        if verdict.is_critical() { (Critical, Fault::TargetFailed) } else { (Warning, Fault::TargetAvoided) };
    Some(
        about(target)
            .alert(severity, kind, text.to_owned())
            .reporting(fault)
            .advise(&format!("{advice}, run on {servers}:"), &command),
    )
}

fn changelog_backlogs(target: &Target) -> impl Iterator<Item = Alert> {
    let backlogs = target.facts.changelog.iter().flat_map(|changelog| changelog.backlogs());
    backlogs.filter_map(|(user, records)| {
        let is_idle = user.idle_seconds.is_some_and(|idle| idle >= IDLE_CONSUMER_SECONDS);
        let threshold = if is_idle { IDLE_BACKLOG_RECORDS } else { ACTIVE_BACKLOG_RECORDS };
        let records = Unit::Count.show(records.filter(|records| *records >= threshold)? as f32);
        let text = format!("changelog backlog: the consumer {} has not cleared {records} records", user.id);
        let advice = format!(
            "The records fill the MDT. Restart the program that reads them, or deregister it if it is no \
             longer used. To list the consumers, run on {}:",
            target.server
        );
        let alert = about(target)
            .alert(Warning, &format!("changelog {}", user.id), text)
            .reporting(Fault::ChangelogBacklog);
        Some(alert.advise(&advice, "lctl get_param 'mdd.*.changelog_users'"))
    })
}

/// Returns one alert per file system, because all its targets evict the same clients.
fn eviction_storms(site: &Site) -> impl Iterator<Item = Alert> {
    let mut storms = BTreeMap::<&str, Vec<(&Target, &Burst)>>::new();
    for (name, health) in site.health.targets.iter().filter(|(_, health)| health.evictions.since().is_some())
    {
        if let Some(target) = site.targets.get(name) {
            storms.entry(&target.file_system).or_default().push((target, &health.evictions));
        }
    }
    storms.into_iter().filter_map(|(subject, targets)| {
        let since = targets.iter().filter_map(|(_, burst)| burst.since()).min()?;
        let (worst, burst) = targets.iter().max_by_key(|(_, burst)| burst.count())?;
        let mut text = format!(
            "eviction storm: {} evicted {} clients in {}",
            worst.name(),
            burst.count(),
            span(WINDOW_SECONDS)
        );
        if targets.len() > 1 {
            text += &format!("; {} targets are affected", targets.len());
        }
        let advice = format!(
            "Evicted clients lose unwritten data. Check for a network fault or crashed clients. To list \
             the clients, run on {}:",
            worst.server
        );
        let alert = AlertSubject { part: Subsystem::Lustre, subject, page: "/fs" }
            .alert(Warning, "evictions", text)
            .reporting(Fault::Evictions);
        let servers = vec![worst.server.clone()];
        let targets = targets.iter().map(|(target, _)| target.name().to_owned()).collect();
        Some(Alert {
            since,
            servers,
            targets,
            ..alert.advise(&advice, "journalctl -k | grep -i evict").of([subject])
        })
    })
}

fn lnet_errors(site: &Site) -> impl Iterator<Item = Alert> {
    site.health.lnet_errors.iter().filter_map(|((subject, nid), burst)| {
        let since = burst.since()?;
        let text = format!(
            "LNet errors: {} messages on {nid} failed or were dropped in {}",
            burst.count(),
            span(WINDOW_SECONDS)
        );
        let alert = AlertSubject { part: Subsystem::Lustre, subject, page: "/server" }
            .alert(Warning, &format!("lnet-errors {nid}"), text)
            .reporting(Fault::Network)
            .advise("Check the cable and the switch port. On that server, run:", "lnetctl net show -v 4")
            .of(site.servers.get(subject)?.targets.values().map(|target| &*target.file_system));
        Some(Alert { since, ..alert })
    })
}
