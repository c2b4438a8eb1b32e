//! `GET /api/v1/hsm/status`.

use axum::extract::State;
use axum::http::StatusCode;
use serde_json::Value;

use super::super::envelope::good;
use super::super::revision::{self, Revised};
use super::{Answer, Context, mdts};
use crate::hsm::Stranded as CoreStranded;
use crate::hsm::missing::MissingCopies;
use crate::hsm::operator::CancelReport as CoreReport;
use crate::hsm::overview::Overview;
use crate::hsm::paused::PausedArchive as CorePaused;
use crate::hsm::time::Wall;
use crate::lustre::tunables::Remark;
use crate::ops::{
    CancelReport, Counts, Facts, History, Mover, PausedArchive, Severity, Status, Store, Stranded, Top,
    alerts, store_alerts,
};
use crate::server::handle::Stopping;
use crate::server::shell::{Shell, StoreState};
use crate::store::Health;

/// Batch tags in a status.
const TAGS: usize = 20;

/// What is read in the loop in one go, so that it fits together. Queues and movers are gone through before, in steps.
struct Moment {
    counters: crate::hsm::Counters,
    overview: Overview,
    letters: (u64, u64),
    history: (usize, usize),
    orders: Vec<CoreReport>,
    stranded: Vec<CoreStranded>,
    paused: Vec<CorePaused>,
    missing: MissingCopies,
    waiting_at_mdts: u64,
    refused: Vec<(String, String)>,
    store: StoreState,
    health: Health,
}

fn moment(shell: &Shell) -> Moment {
    let (store, health) = (shell.store_state(), shell.store_health());
    shell.look(|core, now| Moment {
        counters: core.counters(),
        overview: core.overview(now),
        letters: core.letter_counts(),
        history: core.history_kept(),
        orders: core.orders().into_iter().map(|(_, report)| report).collect(),
        stranded: core.stranded(),
        paused: core.paused_archives(),
        missing: core.missing_copies(),
        waiting_at_mdts: core.waiting_at_mdts().values().sum(),
        refused: core.refused_movers(now).into_iter().map(|refused| (refused.id, refused.peer)).collect(),
        store,
        health,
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

/// Takes out what changes with time alone.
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

/// An MDT that is not enabled hands out nothing.
fn obstacle(remark: &Remark) -> (Severity, String) {
    let is_off = matches!(remark, Remark::NotEnabled(..) | Remark::NoAgent(_));
    (if is_off { Severity::Critical } else { Severity::Warning }, remark.to_string())
}

/// Everything at this moment, requests themselves left out.
pub async fn gather(context: &Context) -> Result<Status, Stopping> {
    let walk = context.walk(TAGS).await?;
    let mdts = mdts::gather(context).await?;
    let moment = context.core.with(moment).await?;
    let movers: Vec<Mover> = walk.movers.iter().map(Mover::from).collect();
    let (given_up, letters) = moment.letters;
    let (top, counters) = (Top::from(&walk.top).with_paused(&moment.paused), moment.counters.into());
    let top =
        Top { mdts: mdts.loads, obstacles: mdts.obstacles.iter().map(ToString::to_string).collect(), ..top };
    let stranded: Vec<Stranded> = moment.stranded.iter().map(Stranded::from).collect();
    let lock = moment.overview.lock.into();
    let now = Wall(moment.overview.now);
    let obstacles: Vec<(Severity, String)> = mdts.obstacles.iter().map(obstacle).collect();
    let facts = Facts {
        lock,
        store_full: moment.overview.store_full,
        store_behind: moment.store.behind,
        counters: &counters,
        movers: &movers,
        top: &top,
        given_up,
        stranded: &stranded,
        paused: &moment.paused,
        now,
        missing: (moment.missing.count, &moment.missing.files),
        waiting_at_mdts: moment.waiting_at_mdts,
        refused: &moment.refused,
        obstacles: &obstacles,
    };
    let store = Store {
        kind: context.store.to_string(),
        full: moment.overview.store_full,
        behind: moment.store.behind,
        unstored: moment.store.unstored as u64,
        trouble: moment.health.trouble,
        spilled_bytes: moment.health.spilled_bytes,
        not_for_c: moment.health.not_for_c,
        set_aside: moment.health.quarantined,
        warnings: moment.health.warnings,
    };
    let mut alerts = alerts(&facts);
    alerts.extend(store_alerts(&store));
    Ok(Status {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        fsname: context.fsname.to_string(),
        now: moment.overview.now,
        started: context.started,
        alerts,
        lock,
        store,
        queued: Counts::from(moment.counters.pending),
        running: Counts::from(moment.counters.running),
        done: Counts::from(moment.counters.done),
        counters,
        dead_letters: letters,
        history: History { kept: moment.history.0 as u64, most: moment.history.1 as u64 },
        stranded: stranded.clone(),
        paused: moment.paused.iter().map(PausedArchive::from).collect(),
        orders: moment.orders.iter().map(|order| CancelReport::new(order, now)).collect(),
        movers,
        top,
    })
}
