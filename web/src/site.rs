//! What the observers say now: the servers and targets of the site.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::figures::{Component, Totals};
use crate::metrics::samples;

/// After so many seconds without a word of a server or target, what it said last is not what is.
pub const STALE: u64 = 45;

/// A server.
#[derive(Debug, Clone, Default)]
pub struct Server {
    /// When its observer answered last, in seconds since 1970.
    pub seen: Option<u64>,
    /// Why it did not the last time.
    pub problem: Option<String>,
    /// Lustre's version.
    pub version: Option<String>,
    /// What Lustre says of its health: `healthy`.
    pub health: Option<String>,
    /// Parts whose reading takes longer than usual, with how many seconds.
    pub waiting: Vec<(String, u64)>,
    /// What could not be read.
    pub complaints: Vec<String>,
    /// Its interfaces, each with its status.
    pub interfaces: Vec<Interface>,
    /// Resources of Pacemaker that have failed.
    pub failed_resources: Vec<String>,
}

/// An interface of LNet.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct Interface {
    /// Its NID.
    pub nid: String,
    /// `up` or `down`.
    pub status: String,
}

/// A target.
#[derive(Debug, Clone)]
pub struct Target {
    /// What it is.
    pub component: Component,
    /// The server that told of it last.
    pub server: String,
    /// When, in seconds since 1970.
    pub seen: u64,
    /// What that server said.
    pub facts: Facts,
    /// The figures of [`Component::figures`], in their order.
    pub figures: Vec<f32>,
    totals: Totals,
}

/// A target as its observer tells of it.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct Facts {
    name: String,
    /// `ldiskfs` or `zfs`.
    #[serde(default)]
    pub backend: Option<String>,
    /// Its device or dataset.
    pub device: Option<String>,
    /// Where it is mounted.
    pub mounted_on: Option<String>,
    /// Its size.
    pub size_kilobytes: Option<u64>,
    /// What users can still write.
    pub available_kilobytes: Option<u64>,
    /// Its recovery.
    pub recovery: Option<Recovery>,
}

/// The recovery of a target.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct Recovery {
    /// `COMPLETE`, `INACTIVE`, `RECOVERING`, or what it waits for.
    pub status: String,
    /// Seconds that it may still take.
    pub time_remaining: Option<u64>,
    /// Clients that are there.
    pub connected_clients: Option<u64>,
    /// Clients that have finished.
    pub completed_clients: Option<u64>,
    /// Clients that there were.
    pub total_clients: Option<u64>,
}

impl Recovery {
    /// Whether clients have to wait.
    pub fn is_going_on(&self) -> bool {
        !["COMPLETE", "INACTIVE", ""].contains(&&*self.status)
    }
}

/// All that is known.
#[derive(Debug, Clone, Default)]
pub struct Site {
    /// By the name that they were given.
    pub servers: BTreeMap<String, Server>,
    /// By name.
    pub targets: BTreeMap<String, Target>,
}

/// `/api/v1/observer`, as far as it is looked at.
#[derive(Debug, Deserialize)]
struct Told {
    sources: BTreeMap<String, Source>,
}

#[derive(Debug, Deserialize)]
struct Source {
    reading_seconds: Option<f64>,
    problem: Option<String>,
    facts: Option<SourceFacts>,
}

/// Facts of any source; each has some of them.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct SourceFacts {
    version: Option<String>,
    health: Option<Health>,
    targets: Vec<serde_json::Value>,
    interfaces: Vec<Interface>,
    resources: Vec<Resource>,
    problems: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Health {
    state: String,
}

#[derive(Debug, Deserialize)]
struct Resource {
    id: String,
    failed: bool,
}

impl Site {
    /// A site of these servers, of which nothing is known yet.
    pub fn of(servers: impl IntoIterator<Item = String>) -> Self {
        let servers = servers.into_iter().map(|name| (name, Server::default())).collect();
        Self { servers, targets: BTreeMap::new() }
    }

    /// A server's observer has not answered.
    pub fn missed(&mut self, server: &str, why: String) {
        self.servers.entry(server.to_owned()).or_default().problem = Some(why);
    }

    /// A server's observer has answered at a time, in seconds since 1970. Returns the names of its targets.
    ///
    /// # Errors
    /// What it said is not what an observer says.
    pub fn heard(&mut self, name: &str, now: u64, told: &str, metrics: &str) -> Result<Vec<String>, String> {
        let told: Told =
            serde_json::from_str(told).map_err(|error| format!("no answer of an observer: {error}"))?;
        let mut server = Server { seen: Some(now), ..Server::default() };
        let mut found = Vec::new();
        for (part, source) in told.sources {
            // Each is read every ten seconds or minute, in much less.
            if let Some(seconds) = source.reading_seconds.filter(|seconds| *seconds > 20.0) {
                server.waiting.push((part.clone(), seconds as u64));
            }
            server.complaints.extend(source.problem);
            let Some(facts) = source.facts else { continue };
            server.version = server.version.or(facts.version);
            server.health = server.health.or(facts.health.map(|health| health.state));
            server.interfaces.extend(facts.interfaces);
            server.complaints.extend(facts.problems);
            let failed = facts.resources.into_iter().filter(|resource| resource.failed);
            server.failed_resources.extend(failed.map(|resource| resource.id));
            if part == "targets" {
                let targets = facts.targets.into_iter();
                found.extend(targets.filter_map(|target| serde_json::from_value::<Facts>(target).ok()));
            }
        }
        self.servers.insert(name.to_owned(), server);

        let mut totals: BTreeMap<String, Totals> = BTreeMap::new();
        for sample in samples(metrics) {
            if let Some(target) = sample.label("target") {
                totals.entry(target.into_owned()).or_default().add(&sample);
            }
        }
        let mut names = Vec::new();
        for facts in found {
            let Some(component) = Component::of(&facts.name) else { continue };
            let target = facts.name.clone();
            let totals = totals.remove(&target).unwrap_or_default();
            // What another server counted, or what was counted long ago, is no beginning.
            let before =
                self.targets.get(&target).filter(|old| old.server == name && old.seen + STALE >= now);
            let seconds = before.map_or(0, |old| now.saturating_sub(old.seen));
            let figures = totals.figures(component, before.map(|old| &old.totals), seconds as f64);
            let known = Target { component, server: name.to_owned(), seen: now, facts, figures, totals };
            self.targets.insert(target.clone(), known);
            names.push(target);
        }
        Ok(names)
    }

    /// The file systems, each with its targets in the order of their names.
    pub fn file_systems(&self) -> BTreeMap<&str, Vec<(&str, &Target)>> {
        let mut all: BTreeMap<&str, Vec<(&str, &Target)>> = BTreeMap::new();
        for (name, target) in &self.targets {
            if let Some((file_system, _)) = name.rsplit_once('-') {
                all.entry(file_system).or_default().push((name, target));
            }
        }
        all
    }
}

impl Target {
    /// A figure, while it is what is.
    pub fn figure(&self, name: &str, now: u64) -> f32 {
        let position = self.component.position(name).filter(|_| self.is_fresh(now));
        position.and_then(|at| self.figures.get(at)).copied().unwrap_or(f32::NAN)
    }

    /// Whether a server has told of it just now.
    pub fn is_fresh(&self, now: u64) -> bool {
        self.seen + STALE >= now
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// What the observer of a server with one OST says, which has read so many bytes.
    pub fn told(read: u64) -> (String, String) {
        let facts = r#"{"version": "0.1.0", "sources": {
            "host": {"reading_seconds": null, "problem": null, "facts": {"version": "2.17.57", "health": {"state": "healthy"}}},
            "jobs": {"reading_seconds": 99.5, "problem": "no answer within 30 s", "facts": null},
            "clients": {"reading_seconds": null, "problem": null, "facts": {"targets": [{"target": "testfs0-OST0000"}]}},
            "targets": {"reading_seconds": 0.1, "problem": null, "facts": {"targets": [
                {"name": "testfs0-OST0000", "component": "ost", "device": "/dev/vdd", "mounted_on": "/mnt/ost0",
                 "size_kilobytes": 100, "available_kilobytes": 5, "recovery": {"status": "COMPLETE"}}]}}}}"#;
        let metrics = format!(
            "lustre_read_bytes_total{{component=\"ost\",operation=\"read\",target=\"testfs0-OST0000\"}} {read}\n\
             lustre_capacity_kilobytes{{component=\"ost\",target=\"testfs0-OST0000\"}} 100\n\
             lustre_available_kilobytes{{component=\"ost\",target=\"testfs0-OST0000\"}} 5\n"
        );
        (facts.to_owned(), metrics)
    }

    #[test]
    fn a_target_that_moves_leaves_a_gap() {
        let mut site = Site::of(["oss1".to_owned(), "oss2".to_owned()]);
        let mut hear = |server: &str, now, read| {
            let (facts, metrics) = told(read);
            assert_eq!(site.heard(server, now, &facts, &metrics).unwrap(), ["testfs0-OST0000"]);
            site.targets["testfs0-OST0000"].figure("read", now)
        };
        assert!(hear("oss1", 1000, 500).is_nan());
        assert_eq!(hear("oss1", 1010, 1500), 100.0);
        assert!(hear("oss2", 1020, 90_000).is_nan(), "another server counts anew");
        assert_eq!(hear("oss2", 1030, 90_100), 10.0);
        let target = &site.targets["testfs0-OST0000"];
        assert!(target.figure("read", 1030 + STALE + 1).is_nan());
        assert_eq!((&*target.server, target.facts.device.as_deref()), ("oss2", Some("/dev/vdd")));
        let server = &site.servers["oss2"];
        assert_eq!(
            (server.health.as_deref(), &*server.waiting),
            (Some("healthy"), &[("jobs".to_owned(), 99)][..])
        );
        assert_eq!(site.file_systems()["testfs0"].len(), 1);
        assert!(site.heard("oss1", 1040, "<html>", "").unwrap_err().starts_with("no answer of an observer"));
    }
}
