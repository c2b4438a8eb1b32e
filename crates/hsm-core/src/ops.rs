//! Converts the coordinator's views into the API's types, and re-exports those types.

use std::time::Duration;

use coordinatool_hsm_api::EventWith;
pub use coordinatool_hsm_api::{
    Alert, AtMdt, Attempt, ByteCount, CancelReport, ClassLoad, Cookie, Counters, Counts, Daemon, DaemonRole,
    Data, DeadLetter, Drain, Ended, ErrorCount, Event, EventKind, Explanation, Failover, FidText,
    FileActivities, FileActivity, FileReport, History, Hold, LastRequest, Load, Lock, MAX_QUERIED_FILES,
    MdtLoad, Mover, NamedLoad, OwnerLoad, PausedArchive, Position, Reason, Request, STATES, STOP_HOLD,
    Select, Severity, Status, Store, Stranded, SwitchedOver, Switchover, TagLoad, Top, Workload, action,
    record,
};

pub use crate::alerts::Facts;
use crate::feed::{FeedEvent, MoverChange, RequestChange, Subject};
pub use crate::released::{alerts, store_alerts};
use crate::{NoEligibleMover, mover_views, views};

impl From<&mover_views::MoverView> for Mover {
    /// Converts a mover's view into the API's form, in which times are nanoseconds since the epoch. The
    /// fields have the same names and meanings in both types.
    fn from(view: &mover_views::MoverView) -> Self {
        let (away_since, away_until) = view.away.map(|(since, until)| (since.0, until.0)).unzip();
        let (recent_errors, recent_successes) = view.recent;

        Self {
            id: view.id.clone(),
            anonymous: view.anonymous,
            is_mover: view.is_mover,
            connected: view.connected,
            away_since,
            away_until,
            waiting: view.waiting,
            archive_ids: view.archive_ids.clone(),
            running: Counts::from(view.running.map(u64::from)),
            // `most` has the limits that the mover itself has set. The operator's limit is in the field
            // `limit`.
            most: view.most,
            done: Counts::from(view.done),
            failed: view.failed,
            errors: view.errors.iter().map(|&(errno, count)| ErrorCount { errno, count }).collect(),
            bytes: view.bytes.iter().map(ByteCount::from).collect(),
            recent_errors,
            recent_successes,
            own_queue: view.own_queue,
            cancels: view.cancels,
            slots: view.slots.iter().map(|slot| slot.as_deref().map(Data::from)).collect(),
            drained: view.drained,
            quarantined: view.quarantined.map(|until| until.0),
            on_probation: view.on_probation,
            limited: view.limited,
            limit: view.limit,
            lease_until: view.lease_until.map(|until| until.0),
            report: view.report.clone(),
        }
    }
}

impl From<&mover_views::FailedRequest> for DeadLetter {
    fn from(view: &mover_views::FailedRequest) -> Self {
        Self {
            fid: FidText(view.key.fid),
            cookie: Cookie(view.key.cookie),
            action: view.action.name().to_owned(),
            archive_id: view.archive_id,
            data: Data::from(&*view.data),
            failed: view.failed.0,
            failures: view.failures,
            errno: view.errno,
            mover: view.mover.clone(),
            retry: view.retry.map(|at| at.0),
            asking: view.asking,
            trying: view.trying,
            refused: view.refused,
            missing: view.missing.clone(),
            attempts: view.attempts.iter().map(Attempt::from).collect(),
        }
    }
}

impl From<&mover_views::Load> for Load {
    fn from(view: &mover_views::Load) -> Self {
        Self {
            waiting: view.waiting,
            running: view.running,
            oldest_ms: view.oldest.map(milliseconds),
            done: view.done,
            failed: view.failed,
            rate: view.rate,
        }
    }
}

impl From<&mover_views::TagLoad> for TagLoad {
    fn from(view: &mover_views::TagLoad) -> Self {
        Self {
            tag: Data::from(&*view.tag),
            archive_id: view.archive_id,
            waiting: view.waiting,
            running: view.running,
            oldest_ms: view.oldest.map(milliseconds),
            movers: view.movers.clone(),
        }
    }
}

impl From<&mover_views::OwnerLoad> for OwnerLoad {
    fn from(view: &mover_views::OwnerLoad) -> Self {
        Self { kind: view.kind.to_owned(), name: view.name.clone(), load: Load::from(&view.load) }
    }
}

impl From<&mover_views::Top> for Top {
    fn from(view: &mover_views::Top) -> Self {
        let classes = view.classes.iter().map(|(action, archive_id, load)| ClassLoad {
            action: action.name().to_owned(),
            archive_id: *archive_id,
            paused: None,
            load: Load::from(load),
        });
        let movers =
            view.movers.iter().map(|(id, load)| NamedLoad { name: id.clone(), load: Load::from(load) });

        Self {
            classes: classes.collect(),
            movers: movers.collect(),
            tags: view.tags.iter().map(TagLoad::from).collect(),
            more_tags: view.more_tags,
            owners: view.owners.iter().map(OwnerLoad::from).collect(),
            more_owners: view.more_owners,
            ..Self::default()
        }
    }
}

impl From<&NoEligibleMover> for Stranded {
    fn from(view: &NoEligibleMover) -> Self {
        Self {
            action: view.action.name().to_owned(),
            archive_id: view.archive_id,
            movers: view.hosts.clone(),
            requests: view.requests,
            lasted_ms: milliseconds(view.lasted),
        }
    }
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl From<&views::Ended> for Ended {
    fn from(view: &views::Ended) -> Self {
        Self {
            fid: FidText(view.key.fid),
            cookie: Cookie(view.key.cookie),
            action: view.action.name().to_owned(),
            archive_id: view.archive_id,
            data: Data::from(&*view.data),
            mover: view.mover.as_deref().map(str::to_owned),
            queued: view.queued.0,
            sent: view.sent.map(|sent| sent.0),
            ended: view.ended.0,
            outcome: view.outcome.name().to_owned(),
            status: view.status,
            failed_before: view.failed_before,
            user: view.user,
            size: view.size,
        }
    }
}

impl<A> From<&FeedEvent> for EventWith<A> {
    /// Converts a feed event into the API's flat form. Fields that do not apply to the event keep their
    /// defaults.
    fn from(change: &FeedEvent) -> Self {
        let event = Self { at: change.at.0, ..Self::default() };

        match &change.subject {
            Subject::Request { key, action, archive_id, mover, change } => Self {
                kind: EventKind::Request,
                what: request_change_name(*change).to_owned(),
                fid: Some(FidText(key.fid)),
                cookie: Some(Cookie(key.cookie)),
                action: Some(action.name().to_owned()),
                archive_id: Some(*archive_id),
                mover: mover.as_deref().map(str::to_owned),
                status: if let RequestChange::Ended { status, .. } = change { Some(*status) } else { None },
                ..event
            },
            Subject::Mover { id, change } => Self {
                kind: EventKind::Mover,
                what: mover_change_name(*change).to_owned(),
                mover: Some(id.to_string()),
                limit: if let MoverChange::Limited(limit) = change { *limit } else { None },
                until: if let MoverChange::Quarantined(until) = change { Some(until.0) } else { None },
                ..event
            },
        }
    }
}

fn request_change_name(change: RequestChange) -> &'static str {
    match change {
        RequestChange::Admitted => "admitted",
        RequestChange::Sent => "sent",
        RequestChange::Claimed => "claimed",
        RequestChange::Requeued => "requeued",
        RequestChange::Ended { outcome, .. } => outcome.name(),
    }
}

fn mover_change_name(change: MoverChange) -> &'static str {
    match change {
        MoverChange::Connected => "connected",
        MoverChange::Away => "away",
        MoverChange::Gone => "gone",
        MoverChange::Drained(true) => "drained",
        MoverChange::Drained(false) => "undrained",
        MoverChange::Limited(_) => "limited",
        MoverChange::Quarantined(_) => "quarantined",
        MoverChange::Trial => "trial",
        MoverChange::Released => "released",
    }
}
