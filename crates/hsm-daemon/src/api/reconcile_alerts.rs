//! Alerts about earlier daemons, their requests, and the source of the MDTs' listings.

use coordinatool_alert::Severity;
use coordinatool_hsm_api::alert::{self, AdoptOption};
use coordinatool_hsm_api::{AlertKind, HsmAlert, SuggestedAction};
use coordinatool_hsm_core::forgotten::foreign_restores::ForeignRestore;
use coordinatool_hsm_core::forgotten::restores::Obstacle;

use crate::reconcile::condition::{Condition, Unadopted};
use crate::reconcile::error::quote_observer_errors;
use crate::reconcile::forgotten_restores::StuckRestores;
use crate::reconcile::predecessors::{Predecessor, Registration};

fn warning(kind: AlertKind, subject: &str, text: String, action: Option<SuggestedAction>) -> HsmAlert {
    alert::new(Severity::Warning, kind, subject, text, action)
}

/// Returns the alerts about predecessors (earlier daemons that did not stop cleanly), requests that were
/// not adopted, forgotten restores, MDTs without an observer, and a failed reconciliation.
pub(super) fn reconcile_alerts(condition: &Condition, fsname: &str) -> Vec<HsmAlert> {
    let mut alerts = Vec::new();
    for predecessor in &condition.predecessors {
        alerts.extend(unreconciled_alert(predecessor, condition));
        if let Some(text) = registration_text(predecessor, condition.has_listing_source, fsname) {
            alerts.push(warning(AlertKind::PredecessorRegistered, &predecessor.host, text, None));
        }
    }

    if let Some(unadopted) = &condition.unadopted {
        let action = unadopted_action(unadopted, condition);
        alerts.push(warning(AlertKind::RequestsNotAdopted, "", unadopted_text(unadopted), action));
    } else if let Some(restore) = &condition.foreign_restore {
        alerts.push(foreign_restore_alert(restore));
    }

    if let Some(stuck) = &condition.stuck_restores {
        alerts.push(warning(AlertKind::RestoresForgotten, "", stuck_restores_text(stuck), None));
    }

    for (index, last_observer) in &condition.unserved_mdts {
        let mdt = format!("{fsname}-MDT{index:04x}");
        alerts.push(unobserved_mdt_alert(&mdt, last_observer.as_deref(), &condition.observer_errors));
    }

    if let Some(observer) = &condition.blocked_log {
        alerts.push(blocked_log_alert(observer));
    } else if let Some(failure) = &condition.failure {
        let text = format!("cannot reconcile with the MDTs, so lost requests are not recovered: {failure}");
        alerts.push(warning(AlertKind::ReconcileFailed, "", text, Some(reconcile_again(condition))));
    }
    alerts
}

fn foreign_restore_alert(ForeignRestore { uuid, fid }: &ForeignRestore) -> HsmAlert {
    let text = format!(
        "the restore of {fid} is with a copytool that is not a mover, so its readers wait if that copytool has hung or \
         exited. It runs on the client whose llite.*.uuid is {uuid}. Stop it, and then reconcile with `--adopt all`"
    );
    let action = SuggestedAction::ReconcileManually { adopt: Some(AdoptOption::All) };
    warning(AlertKind::RequestsNotAdopted, "", text, Some(action))
}

fn blocked_log_alert(observer: &str) -> HsmAlert {
    let text = format!(
        "hsm.actions of an MDT on {observer} does not respond, so readers of released files may hang. Before Lustre \
         2.16, an MDT's HSM coordinator can deadlock when it starts. Do not unmount the MDT or set hsm_control, because \
         both would block. Follow \"An MDT's coordinator is deadlocked\" in docs/hsm/troubleshooting.md"
    );
    alert::new(Severity::Critical, AlertKind::ReconcileFailed, "", text, None)
}

/// Returns the action that reconciles from the configured source, or from an upload if there is none.
fn reconcile_again(condition: &Condition) -> SuggestedAction {
    if condition.has_listing_source {
        SuggestedAction::Reconcile
    } else {
        SuggestedAction::ReconcileManually { adopt: None }
    }
}

/// Returns the alert for a predecessor whose requests no automatic reconciliation is going to adopt.
fn unreconciled_alert(predecessor: &Predecessor, condition: &Condition) -> Option<HsmAlert> {
    let is_source_working =
        condition.has_listing_source && condition.failure.is_none() && !condition.lacks_request_list;
    if predecessor.is_reconciled || is_source_working {
        return None;
    }

    let host = &predecessor.host;
    let fix = if condition.has_listing_source {
        "The daemon has not received hsm.active_requests and hsm.agents from `observers` or \
         `reconcile_command`; fix that source, or reconcile manually"
    } else {
        "Reconcile with every MDS, or set `observers` in coordinatool.conf and reload the daemon"
    };
    let text = format!(
        "the previous daemon on {host} did not stop cleanly, and requests that the MDTs sent to it may be \
         stuck. {fix}"
    );
    let action = SuggestedAction::ReconcileManually { adopt: None };
    Some(warning(AlertKind::TakeoverUnreconciled, host, text, Some(action)))
}

fn unobserved_mdt_alert(mdt: &str, last_observer: Option<&str>, observer_errors: &[String]) -> HsmAlert {
    let last = last_observer.map(|observer| format!(" (it was last on {observer})")).unwrap_or_default();
    let errors = quote_observer_errors(observer_errors);
    let text = format!(
        "no reachable observer serves {mdt}{last}, so lost requests of this MDT are not recovered. Check \
         that the MDT is mounted, and that its server runs coordinatool-observer and is listed in \
         `observers`{errors}"
    );
    warning(AlertKind::MdtNotObserved, mdt, text, None)
}

/// Returns the alert for a daemon that has `failover on` but no source for the MDTs' request lists, which a
/// daemon needs after a takeover.
pub(super) fn failover_source_alert(condition: &Condition) -> Option<HsmAlert> {
    if condition.has_listing_source || !condition.has_lustre {
        return None;
    }
    let text = "`failover` is on, but the daemon cannot read the MDTs' request lists. After a takeover, the \
                requests that Lustre sends to the failed daemon would be stuck. Set `observers` or \
                `reconcile_command` in coordinatool.conf on every HSM node, and reload the daemons";
    Some(warning(AlertKind::FailoverWithoutLists, "", text.to_owned(), None))
}

/// Returns the alert text for a predecessor whose mount is still registered as a copytool, or has been
/// registered again. Returns `None` for any other predecessor, and for one whose client UUID is unknown.
/// `has_listing_source` means that the daemon can read the MDTs' listings by itself.
fn registration_text(predecessor: &Predecessor, has_listing_source: bool, fsname: &str) -> Option<String> {
    let host = &predecessor.host;
    let uuid = predecessor.uuid.as_deref()?;
    let fix = format!(
        "If {host} is up, kill that daemon and unmount {fsname} there. If {host} is down, run `lctl \
         set_param mdt.{fsname}-*.evict_client={uuid}` on every MDS"
    );

    match predecessor.registration {
        Registration::Present => {
            // Reconciliation adopts these requests from a listing, which has only the start of their data.
            let effect = if has_listing_source {
                "arrive late and with truncated data"
            } else {
                "are stuck until you reconcile"
            };

            // An MDT drops an evicted copytool only when it selects it for a request, and it takes a load of -1 for "none
            // selected yet" (`mdt_hsm_find_best_agent`).
            Some(format!(
                "the previous daemon on {host} is still registered as a copytool; requests that the MDTs \
                 send to it {effect}, and an MDT can hang while it sends to that daemon. {fix}. If hsm.agents \
                 then shows `current:-1` for it, it gets no requests, but stays listed until that MDT restarts"
            ))
        }
        Registration::RegisteredAgain => Some(format!(
            "a copytool has registered again on the mount that the previous daemon used on {host}, and this \
             daemon does not adopt that copytool's requests. If the copytool is the previous daemon, kill \
             it and unmount {fsname} there. If it is another copytool, restart this daemon to clear the \
             alert"
        )),
        Registration::Unknown
        | Registration::MissingOnce
        | Registration::Gone
        | Registration::ReplacedByOwn => None,
    }
}

/// Suggests a reconciliation that would adopt the requests. Returns `None` if no reconciliation would help.
fn unadopted_action(unadopted: &Unadopted, condition: &Condition) -> Option<SuggestedAction> {
    match unadopted {
        Unadopted::AdoptionOff => Some(SuggestedAction::ReconcileManually { adopt: Some(AdoptOption::Own) }),
        Unadopted::OwnUuidUnknown | Unadopted::UnknownClient { .. } => {
            Some(SuggestedAction::ReconcileManually { adopt: Some(AdoptOption::All) })
        }
        Unadopted::MdtQueryFailed(_) | Unadopted::DepartureUnconfirmed(_) => Some(reconcile_again(condition)),
        Unadopted::OtherArchives(_) => None,
    }
}

/// Returns the alert text for requests that a reconciliation has not adopted: the cause and the fix.
fn unadopted_text(unadopted: &Unadopted) -> String {
    const STUCK: &str = "requests of a copytool that is gone are stuck at the MDTs";

    match unadopted {
        Unadopted::AdoptionOff => format!("{STUCK}, because adoption is off; set `reconcile_adopt own`"),
        Unadopted::OwnUuidUnknown => format!(
            "{STUCK}, because the daemon cannot read /sys/fs/lustre/llite/*/uuid; if no other copytool is \
             registered, reconcile with `--adopt all`"
        ),
        Unadopted::MdtQueryFailed(count) => format!(
            "{STUCK}, because the MDT queries for {count} of these requests failed; check the MDTs and \
             reconcile again"
        ),
        Unadopted::OtherArchives(count) => format!(
            "the previous daemon has requests for archives that this daemon does not serve ({count} in \
             all); add an `archive_id` line for each archive and restart this daemon, or cancel the \
             requests with `lfs hsm_cancel`"
        ),
        Unadopted::DepartureUnconfirmed(uuid) => format!(
            "the copytool on client {uuid} has active requests but is not registered; this daemon adopts \
             the requests if a second reconciliation, at least 5 s later, confirms that the copytool is not \
             registered"
        ),
        Unadopted::UnknownClient { host, count } => format!(
            "other Lustre clients have active requests ({count} in all) that may belong to the previous \
             daemon on {host}. That daemon's client UUID is unknown, so the requests were not adopted. If \
             no other copytool is running, reconcile with `--adopt all`"
        ),
    }
}

/// Returns the alert text for forgotten restores that the daemon cannot repair: the cause and the fix.
fn stuck_restores_text(stuck: &StuckRestores) -> String {
    let (cause, fix) = match stuck.obstacle {
        Obstacle::AdoptionOff => ("adoption is off", "Set `reconcile_adopt own`"),
        Obstacle::IncompleteListing => (
            "its listing lacks hsm.agents of an MDT",
            "Check the MDTs, and `observers` or `reconcile_command`",
        ),
        Obstacle::OtherCopytool => (
            "it is not the only registered copytool",
            "Stop the other copytools in mdt.*.hsm.agents for a few minutes",
        ),
        Obstacle::CoordinatorDisabled => {
            ("the HSM coordinator of an MDT is not enabled", "Set mdt.*.hsm_control to enabled")
        }
        Obstacle::NoFreeSlots => (
            "the MDTs have too many requests",
            "Raise mdt.*.hsm.max_requests above the number of waiting and active requests of all MDTs",
        ),
        Obstacle::RepairUnfinished => ("an earlier repair has not ended", "Wait five minutes"),
        Obstacle::RepairFailed => (
            "its attempts have failed, as they do if files are deleted just after their archive requests",
            "Set mdt.*.hsm.loop_period to 1. The daemon tries five times within half an hour",
        ),
    };
    format!(
        "Lustre has started restores ({} in all) without sending them to a copytool (LU-16188), so readers hang, for \
         example of the file {}. The daemon cannot repair this, because {cause}. {fix}. On Lustre 2.15, you can instead run \
         `lfs hsm_cancel` on the file: its waiting reads fail, and the next read works",
        stuck.count, stuck.example
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reconcile::predecessors::Predecessors;

    #[test]
    fn failover_needs_a_source_of_listings_unless_there_is_no_lustre() {
        for (has_lustre, has_listing_source, is_alert) in
            [(true, false, true), (true, true, false), (false, false, false)]
        {
            let condition = Condition { has_lustre, has_listing_source, ..Condition::default() };
            assert_eq!(failover_source_alert(&condition).is_some(), is_alert);
        }
    }

    #[test]
    fn a_takeover_is_an_alert_only_if_no_listing_will_recover_it() {
        let predecessors = Predecessors::default();
        predecessors.add("a", "hsm1");
        let condition = |has_listing_source, failure: Option<&str>| Condition {
            has_listing_source,
            failure: failure.map(str::to_owned),
            predecessors: predecessors.list(),
            ..Condition::default()
        };
        for (condition, expected) in [
            (Condition::default(), &[][..]),
            (condition(true, None), &[]),
            (condition(false, None), &["takeover_unreconciled"]),
            (Condition { lacks_request_list: true, ..condition(true, None) }, &["takeover_unreconciled"]),
            (condition(true, Some("no route")), &["takeover_unreconciled", "reconcile_failed"]),
        ] {
            let kinds: Vec<String> = reconcile_alerts(&condition, "lus")
                .into_iter()
                .map(|alert| alert.kind.name().to_owned())
                .collect();
            assert_eq!(kinds, expected);
        }
    }
}
