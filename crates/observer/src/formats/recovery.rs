//! `recovery_status`: how far clients are that return to a target (`lprocfs_recovery_status_seq_show`,
//! lustre/obdclass/lprocfs_status_server.c).

use serde::Serialize;

use crate::metrics::{Family, Metrics};

static STATUS: Family = Family::gauge(
    "recovery_status",
    "Recovery of a target: 0 complete, 1 inactive, 2 waiting, 3 waiting for clients, 4 recovering, 5 unknown",
);
static DURATION: Family =
    Family::gauge("recovery_status_duration_seconds", "How long recovery took, in seconds");
static REMAINING: Family =
    Family::gauge("recovery_status_time_remaining_seconds", "How long recovery may still take, in seconds");
static CONNECTED: Family =
    Family::gauge("recovery_status_connected_clients", "Clients that take part in recovery");
static COMPLETED: Family =
    Family::gauge("recovery_status_completed_clients", "Clients that have finished recovery");
static EVICTED: Family =
    Family::gauge("recovery_status_evicted_clients", "Clients that recovery has sent away");
static TOTAL: Family =
    Family::gauge("recovery_status_total_clients", "Clients that there were before recovery");

/// The recovery of a target, as far as its state is told.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Recovery {
    /// `INACTIVE`, `WAITING`, `WAITING_FOR_CLIENTS`, `RECOVERING` or `COMPLETE`.
    pub status: String,
    /// How long it took, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration: Option<u64>,
    /// How long it may still take, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_remaining: Option<u64>,
    /// Clients that are there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connected_clients: Option<u64>,
    /// Clients that have finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub completed_clients: Option<u64>,
    /// Clients that were sent away.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub evicted_clients: Option<u64>,
    /// Clients that there were before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total_clients: Option<u64>,
}

impl Recovery {
    /// Reads the file's text.
    pub fn parse(text: &str) -> Self {
        let mut found = Self::default();
        for line in text.lines() {
            let Some((name, value)) = line.split_once(':') else { continue };
            let value = value.trim();
            let (number, of) = value.split_once('/').unwrap_or((value, ""));
            let number = number.trim().parse().ok();
            match name.trim() {
                "status" => value.clone_into(&mut found.status),
                "recovery_duration" => found.duration = number,
                "time_remaining" => found.time_remaining = number,
                "connected_clients" => found.connected_clients = number,
                "completed_clients" => found.completed_clients = number,
                "evicted_clients" => found.evicted_clients = number,
                _ => {}
            }
            if name.ends_with("_clients") {
                found.total_clients = of.trim().parse().ok().or(found.total_clients);
            }
        }
        found
    }

    /// Adds its figures for a target.
    pub fn measure(&self, component: &str, target: &str, metrics: &mut Metrics) {
        let labels = [("kind", &*component.to_ascii_uppercase()), ("target", target)];
        let figures = [
            (&STATUS, Some(self.code())),
            (&DURATION, self.duration),
            (&REMAINING, self.time_remaining),
            (&CONNECTED, self.connected_clients),
            (&COMPLETED, self.completed_clients),
            (&EVICTED, self.evicted_clients),
            // Where all have finished, lustrefs-exporter says no more than how many.
            (&TOTAL, self.connected_clients.and(self.total_clients)),
        ];
        for (family, figure) in figures {
            if let Some(figure) = figure {
                metrics.add(family, &labels, figure);
            }
        }
    }

    /// Its status as lustrefs-exporter numbers it.
    fn code(&self) -> u64 {
        let known = ["COMPLETE", "INACTIVE", "WAITING", "WAITING_FOR_CLIENTS", "RECOVERING"];
        let at = known.iter().position(|status| *status == self.status).unwrap_or(known.len());
        at as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states() {
        let text = "status: RECOVERING\nrecovery_start: 1620920843\ntime_remaining: 119\nconnected_clients: 3/7\n\
            req_replay_clients: 0\nlock_repay_clients: 0\ncompleted_clients: 3\nevicted_clients: 1\n";
        let expected = Recovery {
            status: "RECOVERING".into(),
            time_remaining: Some(119),
            connected_clients: Some(3),
            completed_clients: Some(3),
            evicted_clients: Some(1),
            total_clients: Some(7),
            duration: None,
        };
        assert_eq!(Recovery::parse(text), expected);
        assert_eq!(expected.code(), 4);
        let complete = Recovery::parse("status: COMPLETE\nrecovery_duration: 150\ncompleted_clients: 4/8\n");
        assert_eq!((complete.code(), complete.duration, complete.total_clients), (0, Some(150), Some(8)));
        assert_eq!(Recovery::parse("status: WAITING_FOR_CLIENTS").code(), 3);
        assert_eq!(Recovery::parse("status: ABORTED").code(), 5);
    }
}
