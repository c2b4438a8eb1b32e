//! `room`: how much an archive still takes, for policy engines.

use std::time::Duration;

use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::{complain, print};
use coordinatool_cli_common::text::{count, one_line, span};
use coordinatool_hsm_core::ops::{Alert, Load, Mover, Severity, Status, Top};
use serde::Serialize;

use super::options::RoomOptions;
use super::{Outcome, Run, print_json};

/// What an archive still takes.
#[derive(Debug, PartialEq, Serialize)]
struct Room {
    archive_id: u32,
    /// Archives that may be requested now.
    room: u64,
    waiting: u64,
    running: u64,
    /// Archives a second, over about the last minute.
    rate: f64,
    /// How long what is there takes at that pace, where there is one.
    seconds: Option<f64>,
    /// Why there is no room, where the queue is not the reason.
    obstacle: Option<String>,
}

impl Room {
    fn new(options: &RoomOptions, load: &Load, alerts: &[Alert], movers: &[Mover]) -> Self {
        let archive_id = options.archive;
        let hinders = |alert: &&Alert| match &*alert.kind {
            "locked" => true,
            // Less than critical if some movers can write to it.
            "archive_paused" => alert.about.parse() == Ok(archive_id) && alert.severity == Severity::Critical,
            _ => false,
        };
        let works = |mover: &Mover| {
            let serves = mover.archive_ids.is_empty() || mover.archive_ids.contains(&archive_id);
            mover.is_mover && mover.connected && !mover.drained && mover.quarantined.is_none() && serves
        };
        let nobody = || (!movers.iter().any(works)).then(|| "no mover works for it".to_owned());
        let obstacle = alerts.iter().find(hinders).map(|alert| one_line(&alert.text)).or_else(nobody);
        let there = load.waiting + load.running;
        let seconds = (load.rate > 0.0).then(|| there as f64 / load.rate);
        // What fits into the time at this pace; without one, nobody knows better than `most`.
        let in_time = options.within.filter(|_| load.rate > 0.0).map(|time| time.as_secs_f64() * load.rate);
        let most = in_time.map_or(options.most, |in_time| options.most.min(in_time as u64));
        let room = if obstacle.is_some() { 0 } else { most.saturating_sub(there) };
        Self {
            archive_id,
            room,
            waiting: load.waiting,
            running: load.running,
            rate: load.rate,
            seconds,
            obstacle,
        }
    }

    /// Why there is none.
    fn why(&self) -> String {
        let takes = self.seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        let takes = takes.map(|time| format!(", which take about {}", span(time))).unwrap_or_default();
        self.obstacle.clone().unwrap_or_else(|| {
            format!("{} wait and {} run{takes}", count(self.waiting, "archive"), self.running)
        })
    }
}

/// `room`: prints the number; 3 when it is 0.
pub async fn room(api: &Api, options: &RoomOptions) -> Run {
    let top: Top = api.get("/api/v1/hsm/top?tags=0").await?;
    let status: Status = api.get("/api/v1/hsm/status").await?;
    let movers: Vec<Mover> = api.get("/api/v1/hsm/movers").await?;
    let here = |class: &&coordinatool_hsm_core::ops::ClassLoad| {
        class.action == "ARCHIVE" && class.archive_id == options.archive
    };
    let load = top.classes.iter().find(here).map(|class| class.load.clone()).unwrap_or_default();
    let room = Room::new(options, &load, &status.alerts, &movers);
    match options.plain.json {
        true => print_json(&room)?,
        false => print(&format!("{}\n", room.room)),
    }
    if room.room > 0 {
        return Ok(Outcome::Done);
    }
    complain(&format!("archive {} takes nothing more: {}", room.archive_id, room.why()));
    Ok(Outcome::Nothing)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hsm::options::Plain;

    #[test]
    fn there_is_room_up_to_a_length_and_a_time() {
        let options = |most, minutes: Option<u64>| RoomOptions {
            archive: 2,
            most,
            within: minutes.map(|minutes| Duration::from_secs(60 * minutes)),
            plain: Plain::default(),
        };
        let load = |waiting, rate| Load { waiting, running: 10, rate, ..Load::default() };
        let movers = [Mover { is_mover: true, connected: true, archive_ids: vec![2], ..Mover::default() }];
        let room = |options: &RoomOptions, load: &Load| Room::new(options, load, &[], &movers).room;
        assert_eq!(room(&options(1000, None), &load(90, 1.0)), 900);
        assert_eq!(room(&options(1000, None), &load(5000, 1.0)), 0);
        assert_eq!(room(&options(1000, Some(5)), &load(90, 1.0)), 200, "300 in five minutes");
        assert_eq!(room(&options(1000, Some(5)), &load(0, 0.0)), 990, "nothing went through yet");
        let alert = |kind: &str, about: &str| Alert {
            kind: kind.into(),
            about: about.into(),
            text: "archive 2 is full".into(),
            severity: Severity::Critical,
            ..Alert::default()
        };
        let with = |alert| Room::new(&options(1000, None), &load(0, 1.0), &[alert], &movers);
        assert_eq!(with(alert("archive_paused", "1")).room, 990);
        assert_eq!((with(alert("archive_paused", "2")).room, with(alert("locked", "")).room), (0, 0));
        assert_eq!(with(alert("archive_paused", "2")).why(), "archive 2 is full");
        let drained = [Mover { drained: true, ..movers[0].clone() }];
        assert_eq!(
            Room::new(&options(10, None), &load(0, 1.0), &[], &drained).why(),
            "no mover works for it"
        );
        let full = Room::new(&options(10, None), &load(50, 1.0), &[], &movers);
        assert_eq!(full.why(), "50 archives wait and 10 run, which take about 1 min");
    }
}
