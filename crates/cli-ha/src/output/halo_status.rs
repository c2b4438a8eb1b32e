//! Parses the status in HALO's JSON format and prints it in HALO's layout (commit a0fa0b9).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use coordinatool_cli_common::text::{fold, one_line};
use serde::Deserialize;

/// The response to `GET /status`.
#[derive(Debug, Deserialize)]
pub struct Cluster {
    pub resources: Vec<Resource>,
    pub hosts: Vec<Host>,
    /// All events, oldest first.
    #[serde(default)]
    pub events: Vec<Event>,
}

/// A resource.
#[derive(Debug, Deserialize)]
pub struct Resource {
    pub id: String,
    /// `provider/type`.
    pub kind: String,
    #[serde(default)]
    pub parameters: BTreeMap<String, String>,
    /// The resource's state on each host, by host name.
    #[serde(default)]
    pub status: BTreeMap<String, On>,
    /// Whether the resource's group is managed.
    pub managed: bool,
    pub home_host: String,
    /// The ids of the resources that depend on this one.
    #[serde(default)]
    pub dependents: Vec<String>,
}

/// The state of a resource on one host.
#[derive(Debug, Deserialize)]
pub struct On {
    /// `Running`, `Stopped`, `Error`, `Unknown`.
    pub status: String,
    #[serde(default)]
    pub comment: Option<String>,
}

/// A host.
#[derive(Debug, Deserialize)]
pub struct Host {
    pub id: String,
    /// False if the host is deactivated.
    pub active: bool,
    /// Whether the manager is connected to the host's agent.
    pub connected: bool,
}

/// An entry of the event history.
#[derive(Debug, Deserialize)]
pub struct Event {
    /// Local time.
    pub timestamp: String,
    /// The kind of event, as one word.
    pub event: String,
    /// The id of the affected host or resource.
    pub obj_id: String,
    #[serde(default)]
    pub comment: Option<String>,
}

impl Event {
    /// Formats the event as HALO does.
    pub fn line(&self) -> String {
        let Self { timestamp, event, obj_id, comment } = self;
        let comment = one_line(comment.as_deref().unwrap_or(""));
        format!("{timestamp} event={event} object={obj_id} comment=\"{comment}\"")
    }
}

/// The state of a resource on all hosts together.
enum Summary<'a> {
    AtHome(&'a str),
    FailedOver(&'a str),
    Stopped,
    /// The resource has an error or an unknown state on this host.
    Problem(&'a On),
    Unexpected,
}

impl fmt::Display for Summary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AtHome(host) => write!(f, "Running on {host}"),
            Self::FailedOver(host) => write!(f, "Running (Failed Over) on {host}"),
            Self::Stopped => f.write_str("Stopped"),
            Self::Problem(on) => f.write_str(&on.status),
            Self::Unexpected => f.write_str("Unexpected"),
        }
    }
}

impl Resource {
    /// As in HALO, the precedence is: running on the home host, running elsewhere, stopped on all hosts,
    /// error, unknown.
    fn summary(&self) -> Summary<'_> {
        let at_home = self.status.get(&self.home_host);
        if at_home.is_some_and(|on| on.status == "Running") {
            return Summary::AtHome(&self.home_host);
        }
        if let Some((host, _)) = self.status.iter().find(|(_, on)| on.status == "Running") {
            return Summary::FailedOver(host);
        }
        if self.status.values().all(|on| on.status == "Stopped") {
            return Summary::Stopped;
        }

        // If several hosts have the problem, the comment of the home host is shown.
        for status in ["Error", "Unknown"] {
            if let Some(on) = at_home.into_iter().chain(self.status.values()).find(|on| on.status == status) {
                return Summary::Problem(on);
            }
        }
        Summary::Unexpected
    }

    fn line(&self, depth: usize, verbose: bool) -> String {
        let summary = self.summary();
        let name = format!("{}{}", " ".repeat(depth), self.id);
        let mut line = format!("{name:<20}\t({})\t{summary}", self.kind);

        if verbose {
            let parameters: Vec<String> =
                self.parameters.iter().map(|(name, value)| format!("{name}: {value}")).collect();
            line += &format!(" [{}]", parameters.join("; "));
        }
        if let Summary::Problem(On { comment: Some(comment), .. }) = summary {
            line += &format!(" {comment} ");
        }
        if !self.managed {
            line += " (Unmanaged)";
        }
        line + "\n"
    }
}

/// Orders the resources depth-first and returns each with its depth. The roots keep their order.
fn trees(resources: &[Resource]) -> Vec<(usize, &Resource)> {
    let by_name: BTreeMap<&str, &Resource> =
        resources.iter().map(|resource| (resource.id.as_str(), resource)).collect();
    let children: BTreeSet<&str> =
        resources.iter().flat_map(|resource| &resource.dependents).map(String::as_str).collect();

    let mut shown = BTreeSet::new();
    let mut list = Vec::new();
    let roots = resources.iter().filter(|resource| !children.contains(resource.id.as_str()));
    // Resources in a dependency cycle have no root. To show them too, visit all resources after the roots.
    for resource in roots.chain(resources) {
        let mut stack = vec![(0, resource)];
        while let Some((depth, resource)) = stack.pop() {
            if shown.insert(resource.id.as_str()) {
                list.push((depth, resource));
                let dependents = resource.dependents.iter().rev();
                stack.extend(
                    dependents.filter_map(|name| by_name.get(name.as_str())).map(|child| (depth + 1, *child)),
                );
            }
        }
    }
    list
}

/// Returns the newest `count` events after the last `clear`.
fn tail(events: &[Event], count: usize) -> &[Event] {
    let begin = events.iter().rposition(|event| event.event == "clear").map_or(0, |clear| clear + 1);
    &events[begin.max(events.len().saturating_sub(count))..]
}

/// Renders all events, one per line.
pub(crate) fn events(cluster: &Cluster) -> String {
    cluster.events.iter().filter(|event| event.event != "clear").map(|event| event.line() + "\n").collect()
}

/// Renders the output of `halo status`.
pub fn render(cluster: &Cluster, abnormal: bool, event_count: usize, verbose: bool) -> String {
    let mut out = String::new();
    for (depth, resource) in trees(&cluster.resources) {
        if !abnormal || !matches!(resource.summary(), Summary::AtHome(_)) {
            out += &resource.line(depth, verbose);
        }
    }
    out.push('\n');

    let (connected, disconnected): (Vec<&Host>, Vec<&Host>) =
        cluster.hosts.iter().partition(|host| host.connected);
    if !abnormal {
        out += &hosts_line("Connected", &connected);
    }
    if !abnormal || !disconnected.is_empty() {
        out += &hosts_line("Disconnected", &disconnected);
    }

    if !abnormal && !cluster.events.is_empty() {
        out.push_str("Events: \n");
        out.extend(tail(&cluster.events, event_count).iter().map(|event| event.line() + "\n"));
    }
    out
}

fn hosts_line(heading: &str, hosts: &[&Host]) -> String {
    let [active, deactivated] = [true, false].map(|active| {
        let names: Vec<&str> =
            hosts.iter().filter(|host| host.active == active).map(|host| host.id.as_str()).collect();
        fold(&names)
    });
    if deactivated.is_empty() {
        format!("{heading} hosts:\t{active}\n")
    } else {
        format!("{heading} hosts:\t{active}, {deactivated} (deactivated)\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the cluster state for which HALO's reference output was recorded.
    fn sample() -> Cluster {
        let resource = |id: &str, home: &str, on: &str, managed: bool, dependents: &[&str]| {
            let there = |host: &str| if host == on { "Running" } else { "Stopped" };
            serde_json::json!({
                "id": id, "kind": "lab/res", "parameters": {"name": id, "b": "1"},
                "status": {"h0": {"status": there("h0"), "comment": null}, "h1": {"status": there("h1"), "comment": null}},
                "managed": managed, "home_host": home, "failover_host": "x", "dependents": dependents, "exclusive": true,
            })
        };
        let cluster = serde_json::json!({
            "resources": [
                resource("pool0", "h0", "h0", true, &["ost0"]),
                resource("ost0", "h0", "h0", true, &[]),
                resource("pool1", "h1", "h0", true, &["ost1"]),
                resource("ost1", "h1", "h1", false, &[]),
            ],
            "hosts": [
                {"id": "h0", "active": true, "connected": true, "fenced": false},
                {"id": "h1", "active": false, "connected": true, "fenced": false},
            ],
            "events": [{
                "timestamp": "2026-11-20 23:20:49.698872423", "event": "fence", "obj_id": "h1", "comment": "testing",
            }],
        });
        serde_json::from_value(cluster).unwrap()
    }

    #[test]
    fn the_columns_are_halos() {
        let wanted = "pool0               \t(lab/res)\tRunning on h0\n \
                      ost0               \t(lab/res)\tRunning on h0\n\
                      pool1               \t(lab/res)\tRunning (Failed Over) on h0\n \
                      ost1               \t(lab/res)\tRunning on h1 (Unmanaged)\n\
                      \n\
                      Connected hosts:\th0, h1 (deactivated)\n\
                      Disconnected hosts:\t\n\
                      Events: \n\
                      2026-11-20 23:20:49.698872423 event=fence object=h1 comment=\"testing\"\n";
        assert_eq!(render(&sample(), false, 10, false), wanted);
        let wanted = "pool1               \t(lab/res)\tRunning (Failed Over) on h0\n\n";
        assert_eq!(render(&sample(), true, 10, false), wanted);
        let verbose = render(&sample(), false, 10, true);
        assert!(verbose.contains("\t(lab/res)\tRunning on h1 [b: 1; name: ost1] (Unmanaged)\n"), "{verbose}");
    }

    #[test]
    fn the_overall_status_follows_halos_precedence() {
        let running = "Running";
        let cases: &[(&[(&str, &str)], &str)] = &[
            (&[("h0", running), ("h1", running)], "Running on h0"),
            (&[("h0", "Stopped"), ("h1", running)], "Running (Failed Over) on h1"),
            (&[("h0", "Error"), ("h1", running)], "Running (Failed Over) on h1"),
            (&[("h0", "Stopped"), ("h1", "Stopped"), ("h2", running)], "Running (Failed Over) on h2"),
            (&[("h0", "Stopped"), ("h1", "Stopped")], "Stopped"),
            (&[("h0", "Unknown"), ("h1", "Error")], "Error"),
            (&[("h0", "Stopped"), ("h1", "Unknown")], "Unknown"),
            (&[("h0", "Odd"), ("h1", "Stopped")], "Unexpected"),
        ];
        for (on, wanted) in cases {
            let mut resource = sample().resources.remove(0);
            resource.status = on
                .iter()
                .map(|(host, status)| {
                    ((*host).to_owned(), On { status: (*status).to_owned(), comment: None })
                })
                .collect();
            assert_eq!(resource.summary().to_string(), *wanted, "{on:?}");
        }
    }

    #[test]
    fn comments_and_lost_hosts() {
        let mut cluster = sample();
        for on in cluster.resources[0].status.values_mut() {
            on.status = "Error".to_owned();
            on.comment = Some("no such device".to_owned());
        }
        cluster.hosts[1].connected = false;
        let text = render(&cluster, true, 10, false);
        assert!(text.starts_with("pool0               \t(lab/res)\tError no such device \n"), "{text}");
        assert!(text.ends_with("\nDisconnected hosts:\t, h1 (deactivated)\n"), "{text}");
    }

    #[test]
    fn resources_in_a_cycle_are_shown_once() {
        let mut cluster = sample();
        cluster.resources[1].dependents.push("pool0".to_owned());
        let text = render(&cluster, false, 10, false);
        assert_eq!(text.matches("pool0").count(), 1, "{text}");
    }

    #[test]
    fn events_before_the_last_clear_are_not_shown() {
        let event = |word: &str| Event {
            timestamp: String::new(),
            event: word.to_owned(),
            obj_id: String::new(),
            comment: None,
        };
        let events: Vec<Event> = ["a", "clear", "b", "c", "d"].into_iter().map(event).collect();
        let words = |count| tail(&events, count).iter().map(|event| event.event.as_str()).collect::<String>();
        assert_eq!(words(10), "bcd");
        assert_eq!(words(2), "cd");
        assert_eq!(words(0), "");
        assert_eq!(tail(&[], 10).len(), 0);
    }
}
