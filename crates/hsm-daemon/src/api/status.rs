//! `GET /api/v1/hsm/status`.

use axum::extract::State;
use axum::http::StatusCode;
use coordinatool_base::time::Wall;
use coordinatool_hsm_core::UnresponsiveMover;
use coordinatool_hsm_core::missing::MissingCopies;
use coordinatool_hsm_core::ops::{
    CancelReport, Counts, Facts, History, Lock, Mover, PausedArchive, Severity, Status, Store, Stranded, Top,
    alerts, store_alerts, unconfirmed_copies_alert, unresponsive_mover_alert,
};
use coordinatool_hsm_core::paused::PausedArchive as CorePaused;
use coordinatool_http::envelope::good;
use coordinatool_http::revision;
use coordinatool_http::revision::Revised;
use coordinatool_lustre::tunables::Remark;
use serde_json::Value;

use super::lustre_alerts::lustre_alerts;
use super::reconcile_alerts::{failover_source_alert, reconcile_alerts};
use super::{Answer, Context};
use crate::api::mdts;
use crate::handle::Stopping;
use crate::shell::Shell;

/// Number of batch tags in a status response.
const TAGS: usize = 20;

/// State that is read in a single step of the main loop, so that it is consistent. Queues and movers are
/// collected earlier, in several steps.
struct Snapshot {
    /// The status without queues, movers and alerts.
    status: Status,
    /// This and the following fields are further inputs for the alerts.
    given_up: u64,
    operator_lock: Lock,
    paused: Vec<CorePaused>,
    missing: MissingCopies,
    unconfirmed: MissingCopies,
    waiting_at_mdts: u64,
    refused: Vec<(String, String)>,
    unresponsive: Vec<UnresponsiveMover>,
}

fn snapshot(shell: &Shell) -> Snapshot {
    let state = shell.store_state();
    let health = shell.store_health();
    shell.look(|core, now| {
        let counters = core.counters();
        let overview = core.overview(now);
        let drain = core.drain();
        let paused = core.paused_archives();
        let (given_up, dead_letters) = core.letter_counts();
        let (kept, most) = core.history_kept();
        let store = Store {
            kind: String::new(),
            full: overview.store_full,
            behind: state.behind,
            unstored: state.unstored as u64,
            trouble: health.trouble,
            spilled_bytes: health.spilled_bytes,
            not_for_c: health.not_for_c,
            set_aside: health.quarantined,
            warnings: health.warnings,
        };
        let status = Status {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            now: overview.now,
            lock: overview.lock.into(),
            holds: Some(drain.holds),
            store,
            queued: Counts::from(counters.pending),
            running: Counts::from(counters.running),
            done: Counts::from(counters.done),
            counters,
            dead_letters,
            history: History { kept: kept as u64, most: most as u64 },
            stranded: core.stranded().iter().map(Stranded::from).collect(),
            paused: paused.iter().map(PausedArchive::from).collect(),
            orders: core.orders().iter().map(|(_, order)| CancelReport::new(order, now.wall)).collect(),
            ..Status::default()
        };
        Snapshot {
            status,
            given_up,
            operator_lock: drain.lock,
            paused,
            missing: core.missing_copies(),
            unconfirmed: core.unconfirmed_copies(),
            waiting_at_mdts: core.waiting_at_mdts().values().sum(),
            refused: core.refused_movers(now).into_iter().map(|refused| (refused.id, refused.peer)).collect(),
            unresponsive: core.unresponsive_movers(),
        }
    })
}

/// `GET /api/v1/hsm/status`
pub async fn status(State(context): State<Context>, asked: revision::Asked) -> Answer {
    let look = || async {
        let status = gather(&context).await?;
        let mut shown = serde_json::to_value(&status).unwrap_or_default();
        drop_clocks(&mut shown);
        Ok(Revised { revision: revision::of(&shown), status })
    };
    Ok(good(StatusCode::OK, revision::next(asked, look).await?))
}

/// Removes the fields that change merely because time passes, so that they do not affect the revision.
fn drop_clocks(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(drop_clocks),
        Value::Object(members) => {
            members.retain(|name, _| {
                !matches!(name.as_str(), "now" | "rate" | "lease_until") && !name.ends_with("_ms")
            });
            members.values_mut().for_each(drop_clocks);
        }
        _ => {}
    }
}

/// Returns the severity and text of an obstacle. It is critical if the MDT sends no requests at all.
fn obstacle(remark: &Remark) -> (Severity, String) {
    let is_off = matches!(remark, Remark::NotEnabled(..) | Remark::NoAgent(_));
    (if is_off { Severity::Critical } else { Severity::Warning }, remark.to_string())
}

/// Collects the current status, without individual requests.
pub async fn gather(context: &Context) -> Result<Status, Stopping> {
    let walk = context.walk(TAGS).await?;
    let mdts = mdts::gather(context).await?;
    let Snapshot {
        mut status,
        given_up,
        operator_lock,
        paused,
        missing,
        unconfirmed,
        waiting_at_mdts,
        refused,
        unresponsive,
    } = context.core.with(snapshot).await?;
    let obstacles: Vec<(Severity, String)> = mdts.obstacles.iter().map(obstacle).collect();
    status.fsname = context.fsname.to_string();
    status.started = context.started;
    status.store.kind = context.store.to_string();
    status.movers = walk.movers.iter().map(Mover::from).collect();
    status.top = mdts.add_to(Top::from(&walk.top).with_paused(&paused));
    status.alerts = alerts(&Facts {
        lock: operator_lock,
        store_full: status.store.full,
        store_behind: status.store.behind,
        counters: &status.counters,
        movers: &status.movers,
        top: &status.top,
        given_up,
        stranded: &status.stranded,
        paused: &paused,
        now: Wall(status.now),
        missing: (missing.count, &missing.files),
        waiting_at_mdts,
        refused: &refused,
        obstacles: &obstacles,
    });
    status.alerts.extend(status.holds.iter().flatten().map(|hold| hold.alert(status.now)));
    status.alerts.extend(unresponsive.iter().map(unresponsive_mover_alert));
    status.alerts.extend(store_alerts(&status.store));
    status.alerts.extend(unconfirmed_copies_alert(unconfirmed.count, &unconfirmed.files));
    status.alerts.extend(lustre_alerts(&context.intake.health(), &context.fsname, std::time::Instant::now()));
    let condition = context.intake.condition();
    status.alerts.extend(reconcile_alerts(&condition, &context.fsname));
    if context.failover.is_some() {
        status.alerts.extend(failover_source_alert(&condition));
    }
    status.failover = context.failover.as_ref().map(|handle| handle.view.borrow().status.clone());
    status.alerts.extend(status.failover.iter().flat_map(|failover| failover.alerts()));
    status.alerts.sort_by_key(|alert| alert.severity);
    Ok(status)
}
