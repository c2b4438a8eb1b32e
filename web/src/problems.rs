//! What needs attention, and what to do about it.

use crate::site::{STALE, Site};
use crate::units::{Unit, span};

/// From here on a target is nearly full.
const FULL: f32 = 0.9;

/// How bad it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Users cannot reach data, or soon will not.
    Error,
    /// It should not stay so.
    Warning,
}

/// Something that needs attention.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// How bad it is.
    pub severity: Severity,
    /// The server or target.
    pub subject: String,
    /// What is wrong.
    pub text: String,
    /// What helps.
    pub advice: String,
}

/// What needs attention now (in seconds since 1970), the worst first.
pub fn problems(site: &Site, now: u64) -> Vec<Problem> {
    let mut found = Vec::new();
    let mut add = |severity, subject: &str, text: String, advice: &str| {
        found.push(Problem { severity, subject: subject.to_owned(), text, advice: advice.to_owned() });
    };
    for (name, server) in &site.servers {
        if let Some(why) = &server.problem {
            let advice = "See whether the server runs, and its coordinatool-observer (systemctl status coordinatool-observer).";
            add(Severity::Warning, name, format!("does not tell how it is: {why}"), advice);
        }
        if let Some(health) = server.health.as_deref().filter(|health| *health != "healthy") {
            let advice = "Read the kernel's log there (journalctl -k): Lustre has met a bug of its own or a disk that fails.";
            add(Severity::Error, name, format!("Lustre says that it is {health}"), advice);
        }
        for (part, seconds) in &server.waiting {
            let advice = "A process that reads hangs. See the kernel's log for a disk or a target that does not answer.";
            add(
                Severity::Warning,
                name,
                format!("figures of {part} have been waited for for {}", span(*seconds)),
                advice,
            );
        }
        for interface in server.interfaces.iter().filter(|interface| interface.status == "down") {
            let advice = "See its cable and driver, then lnetctl net show.";
            add(Severity::Error, name, format!("the network interface {} is down", interface.nid), advice);
        }
        for resource in &server.failed_resources {
            let advice = "pcs status says why; pcs resource cleanup has Pacemaker try again.";
            add(Severity::Warning, resource, "has failed in Pacemaker".to_owned(), advice);
        }
    }
    for (name, target) in &site.targets {
        if !target.is_fresh(now) {
            let gone = span(now.saturating_sub(target.seen).max(STALE));
            let advice = format!("Mount it: it was last on {}.", target.server);
            add(Severity::Error, name, format!("no server has it, for {gone}"), &advice);
            continue;
        }
        if let Some(recovery) = target.facts.recovery.as_ref().filter(|recovery| recovery.is_going_on()) {
            let left = recovery
                .time_remaining
                .map_or_else(String::new, |left| format!(", for up to {}", span(left)));
            let advice = "Clients wait meanwhile. It ends by itself; lctl --device NAME abort_recovery gives missing clients up.";
            add(Severity::Warning, name, format!("recovers its clients{left}"), advice);
        }
        for (figure, what) in [("space", "space"), ("inodes", "inodes")] {
            let used = target.figure(figure, now);
            if used >= FULL {
                let severity = if used >= 0.98 { Severity::Error } else { Severity::Warning };
                let advice = "Have files deleted, released or migrated (lfs find --ost, lfs_migrate).";
                add(severity, name, format!("{} of its {what} is used", Unit::Share.show(used)), advice);
            }
        }
    }
    found.sort();
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site::tests::told;

    #[test]
    fn what_needs_attention() {
        let mut site = Site::of(["oss1".to_owned(), "oss2".to_owned()]);
        let (facts, metrics) = told(1);
        site.heard("oss1", 1000, &facts, &metrics).unwrap();
        site.missed("oss2", "Connection refused".to_owned());
        let said = |now| {
            problems(&site, now)
                .into_iter()
                .map(|one| format!("{}: {}", one.subject, one.text))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            said(1010),
            [
                "oss1: figures of jobs have been waited for for 99 s",
                "oss2: does not tell how it is: Connection refused",
                "testfs0-OST0000: 95 % of its space is used",
            ]
        );
        assert_eq!(said(1200)[0], "testfs0-OST0000: no server has it, for 3 min");
    }
}
