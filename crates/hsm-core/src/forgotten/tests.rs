use coordinatool_hsm_protocol::action::Action::{Archive, Cancel, Remove, Restore};
use coordinatool_hsm_protocol::reconcile::ListedStatus::{Ended, Started, Waiting};

use super::restores::{Repair, RestoreRepairs};
use super::*;
use crate::adoption::SeenRecords;

const HEALTHY: ListedMdts = ListedMdts { is_complete: true, are_enabled: true, max_requests: Some(100) };

fn at(second: u64) -> Mono {
    Mono(0) + Duration::from_secs(second)
}

fn logged(action: Action, file: u32, cookie: u64, status: ListedStatus) -> Listed {
    let item = ActionItem::new(action, Fid::new(0x400, file, 0), cookie, 1);
    Listed { item, truncated: false, status, agent: Box::default() }
}

fn active(action: Action, file: u32, cookie: u64) -> Listed {
    Listed { agent: "own".into(), ..logged(action, file, cookie, Started) }
}

fn own_cancel(file: u32, cookie: u64, status: ListedStatus) -> Listed {
    let mut record = logged(Cancel, file, cookie, status);
    record.item.archive_id = UNSERVED_ARCHIVE_ID;
    record
}

/// A daemon that searches the listings of one MDT.
struct Daemon {
    forgotten: ForgottenRequests,
    rule: AdoptionRule,
    copytools: Copytools,
    mdts: ListedMdts,
}

impl Daemon {
    fn new() -> Self {
        let rule = AdoptionRule {
            scope: AdoptableRequests::Own,
            own_uuid: Some("own".into()),
            archive_ids: Vec::new(),
            predecessors: BTreeMap::new(),
            departed: BTreeSet::new(),
            is_claim_period_over: true,
            has_active_requests: true,
            seen: SeenRecords::default(),
        };
        let mut copytools = Copytools::default();
        copytools.add_mdt(0);
        copytools.add("own", 0);
        Self { forgotten: ForgottenRequests::default(), rule, copytools, mdts: HEALTHY }
    }

    fn search(&mut self, second: u64, records: &[Listed]) -> Findings {
        let mut search = LogSearch::default();
        search.read(&[Reconcile::Part(records.to_vec())]);
        self.forgotten.update(search, &self.rule, &self.copytools, self.mdts, at(second))
    }

    /// Returns the cookies of the reported archives and restores.
    fn cookies(&mut self, second: u64, records: &[Listed]) -> Vec<u64> {
        let findings = self.search(second, records);
        findings.archives.iter().chain(&findings.restores).map(|item| item.cookie).collect()
    }
}

#[test]
fn only_the_latest_started_request_of_a_file_can_be_forgotten() {
    let cases: [(&str, &[Listed], &[u64]); 9] = [
        ("archive and restore", &[logged(Archive, 1, 1, Started), logged(Restore, 2, 2, Started)], &[1, 2]),
        ("remove", &[logged(Remove, 1, 1, Started)], &[]),
        ("not started", &[logged(Archive, 1, 1, Waiting), logged(Restore, 2, 2, Ended)], &[]),
        ("active, listed first", &[active(Restore, 1, 1), logged(Restore, 1, 1, Started)], &[]),
        ("active, listed last", &[logged(Restore, 1, 1, Started), active(Restore, 1, 1)], &[]),
        ("same cookie on another MDT", &[active(Restore, 2, 1), logged(Restore, 1, 1, Started)], &[1]),
        ("removed since", &[logged(Archive, 1, 1, Started), logged(Remove, 1, 2, Ended)], &[]),
        (
            "three of one file",
            &[logged(Archive, 1, 1, Started), logged(Archive, 1, 2, Started), logged(Restore, 1, 3, Started)],
            &[3],
        ),
        ("after a repair", &[logged(Restore, 1, 1, Started), own_cancel(1, 1, Started)], &[1]),
    ];
    for (name, records, expected) in cases {
        let mut daemon = Daemon::new();
        assert_eq!(daemon.search(0, records).has_unconfirmed_suspects, !expected.is_empty(), "{name}");
        assert_eq!(daemon.cookies(4, records), [0; 0], "{name}");
        assert_eq!(daemon.cookies(5, records), expected, "{name}");
    }
}

#[test]
fn a_listing_without_the_suspect_clears_it() {
    let mut daemon = Daemon::new();
    let suspect = [logged(Restore, 1, 1, Started)];
    daemon.search(0, &suspect);
    daemon.search(5, &[active(Restore, 1, 1), logged(Restore, 1, 1, Started)]);
    assert_eq!(daemon.cookies(10, &suspect), [0; 0]);
    assert_eq!(daemon.cookies(15, &suspect), [1]);
}

#[test]
fn an_archive_is_not_resubmitted_again_while_its_record_lasts() {
    let mut daemon = Daemon::new();
    let old =
        [logged(Archive, 1, 1, Started), logged(Archive, 2, 2, Started), logged(Restore, 3, 3, Started)];
    daemon.search(0, &[&old[..], &[logged(Remove, 2, 4, Ended)]].concat());
    assert_eq!(daemon.cookies(5, &old), [1, 3], "the remove has left the log, but still counts");
    assert_eq!(daemon.cookies(10, &old), [3]);

    // The MDT fails over, and is missing from a listing.
    daemon.mdts.is_complete = false;
    daemon.search(15, &[]);
    daemon.mdts.is_complete = true;
    daemon.search(20, &old);
    assert_eq!(daemon.cookies(25, &old), [3]);
}

#[test]
fn the_site_decides_what_is_reported_and_whether_it_is_repaired() {
    type Change = fn(&mut Daemon);
    let cases: [(Change, &[u64], Option<Obstacle>); 9] = [
        (|_| {}, &[1, 2], None),
        (|daemon| daemon.rule.archive_ids = vec![2], &[], None),
        (|daemon| daemon.rule.scope = AdoptableRequests::None, &[2], Some(Obstacle::AdoptionOff)),
        (|daemon| daemon.mdts.is_complete = false, &[1, 2], Some(Obstacle::IncompleteListing)),
        (|daemon| daemon.mdts.are_enabled = false, &[1, 2], Some(Obstacle::CoordinatorDisabled)),
        (|daemon| daemon.copytools.note_invalid_line(), &[1, 2], Some(Obstacle::OtherCopytool)),
        (|daemon| daemon.copytools.add("foreign", 0), &[2], Some(Obstacle::OtherCopytool)),
        // Up to Lustre 2.16, `lctl` prints nothing for an empty `hsm.active_requests`.
        (
            |daemon| {
                daemon.copytools.add("foreign", 0);
                daemon.rule.has_active_requests = false;
            },
            &[2],
            Some(Obstacle::OtherCopytool),
        ),
        // The MDT could send the cancel to a dead daemon.
        (
            |daemon| {
                daemon.copytools.add("dead", 0);
                daemon.rule.predecessors.insert("dead".into(), crate::adoption::StoreOf::Unknown);
            },
            &[1, 2],
            Some(Obstacle::OtherCopytool),
        ),
    ];
    let records = [logged(Archive, 1, 1, Started), logged(Restore, 2, 2, Started)];
    for (row, (change, cookies, obstacle)) in cases.into_iter().enumerate() {
        let mut daemon = Daemon::new();
        change(&mut daemon);
        assert_eq!(daemon.search(0, &records).log.obstacle, obstacle, "row {row}");
        assert_eq!(daemon.cookies(5, &records), cookies, "row {row}");
    }
}

#[test]
fn a_repair_takes_only_the_restores_that_fit_into_one_pass_with_their_cancels() {
    let restores: Vec<ActionItem> = (1..=3).map(|file| logged(Restore, file, 1, Started).item).collect();
    let busy = [active(Archive, 8, 8), logged(Archive, 8, 8, Started), logged(Archive, 9, 9, Waiting)];
    for (max_requests, records, expected) in [
        (Some(3), &[][..], Ok(1)),
        (Some(3), &busy, Err(Obstacle::NoFreeSlots)),
        (Some(7), &busy, Ok(2)),
        (None, &[], Ok(3)),
        (None, &busy, Err(Obstacle::NoFreeSlots)),
    ] {
        let mut daemon = Daemon { mdts: ListedMdts { max_requests, ..HEALTHY }, ..Daemon::new() };
        let plan =
            RestoreRepairs::new(Vec::new()).plan(restores.clone(), &daemon.search(0, records).log, at(0));
        assert_eq!(plan.map(|chosen| chosen.len()), expected, "{max_requests:?} {records:?}");
    }
}

#[test]
fn no_registration_serves_the_cancel_until_it_is_harmless_or_overdue() {
    let serves_cancel = |repairs: &RestoreRepairs, configured: &[u32], second| {
        let ids = repairs.archive_ids(at(second)).unwrap_or_else(|| configured.to_vec());
        assert!(ids.is_empty() || (ids.contains(&1) && ids.contains(&500)), "{ids:?}");
        ids.is_empty() || ids.contains(&UNSERVED_ARCHIVE_ID)
    };
    let mut restore = logged(Restore, 1, 1, Started);
    restore.item.archive_id = 500;

    for configured in [&[][..], &[1, 500]] {
        let mut daemon = Daemon::new();
        let mut repairs = RestoreRepairs::new(configured.to_vec());
        let log = daemon.search(0, &[restore.clone()]).log;
        let repair = Repair { restore: restore.item.clone(), cancels: 1 };
        assert_eq!(repairs.plan(vec![restore.item.clone()], &log, at(0)), Ok(vec![repair]));
        assert!(!serves_cancel(&repairs, configured, 0));

        // Neither a waiting cancel nor a listing without its MDT ends the repair.
        let log = daemon.search(30, &[restore.clone(), own_cancel(1, 1, Waiting)]).log;
        assert_eq!(repairs.plan(vec![restore.item.clone()], &log, at(30)), Err(Obstacle::RepairUnfinished));
        daemon.mdts.is_complete = false;
        repairs.plan(Vec::new(), &daemon.search(60, &[]).log, at(60)).unwrap();
        assert!(!serves_cancel(&repairs, configured, 299));
        assert!(serves_cancel(&repairs, configured, 300));

        daemon.mdts.is_complete = true;
        repairs.plan(Vec::new(), &daemon.search(330, &[own_cancel(1, 1, Started)]).log, at(330)).unwrap();
        assert_eq!((repairs.archive_ids(at(330)), repairs.is_unfinished()), (None, false));
    }
}

/// Returns the second and the number of cancels of each repair in an hour, if the restore is forgotten every time.
fn repairs_in_an_hour(are_cancels_logged: bool, restarts_at: Option<u64>) -> Vec<(u64, u32)> {
    let restore = logged(Restore, 1, 1, Started);
    let mut records = vec![restore.clone()];
    let mut repairs = RestoreRepairs::new(Vec::new());
    let mut made = Vec::new();
    for second in (0..3600).step_by(30) {
        if restarts_at == Some(second) {
            repairs = RestoreRepairs::new(Vec::new());
        }
        let log = Daemon::new().search(second, &records).log;
        match repairs.plan(vec![restore.item.clone()], &log, at(second)) {
            Ok(plan) => {
                made.push((second, plan[0].cancels));
                if are_cancels_logged {
                    records.extend((0..plan[0].cancels).map(|_| own_cancel(1, 1, Started)));
                }
            }
            Err(obstacle) => assert_eq!(obstacle, Obstacle::RepairFailed),
        }
    }
    made
}

#[test]
fn a_restore_that_stays_forgotten_pauses_the_requests_only_five_times() {
    assert_eq!(repairs_in_an_hour(true, None), [(0, 1), (30, 1), (90, 2), (390, 4), (1290, 8)]);
    assert_eq!(repairs_in_an_hour(true, Some(600)), [(0, 1), (30, 1), (90, 2), (390, 4), (600, 8)]);
    assert_eq!(repairs_in_an_hour(false, None), [(0, 1), (30, 1), (90, 1), (390, 1), (1290, 1)]);
}

#[test]
fn the_restores_that_a_failed_repair_has_cost_cause_no_further_pause() {
    let (first, later) = (logged(Restore, 1, 1, Started), logged(Restore, 2, 2, Started));
    let records = [vec![first.clone(), later.clone()], vec![own_cancel(1, 1, Started); 16]].concat();
    let mut repairs = RestoreRepairs::new(Vec::new());
    let log = Daemon::new().search(0, &records).log;
    assert_eq!(repairs.plan(vec![first.item, later.item.clone()], &log, at(0)), Err(Obstacle::RepairFailed));
    assert_eq!(
        repairs.plan(vec![later.item.clone()], &log, at(0)),
        Err(Obstacle::RepairFailed),
        "unconfirmed"
    );

    let log = Daemon::new().search(30, &[&records[..], &[active(Restore, 1, 1)]].concat()).log;
    assert!(log.started_own_cancels.is_empty(), "a running restore has been repaired");

    // An administrator has cancelled the first restore.
    let log = Daemon::new().search(30, &records[1..]).log;
    assert_eq!(repairs.plan(vec![later.item], &log, at(30)).map(|plan| plan.len()), Ok(1));
}

#[test]
fn only_a_lasting_restore_of_a_served_archive_counts_as_foreign() {
    let of = |agent: &str, action, cookie, archive_id| {
        let mut record = Listed { agent: agent.into(), ..logged(action, 1, cookie, Started) };
        record.item.archive_id = archive_id;
        record
    };
    for (name, first, second, is_reported) in [
        ("lasting", of("stray", Restore, 1, 1), of("stray", Restore, 1, 1), true),
        ("another request", of("stray", Restore, 1, 1), of("stray", Restore, 2, 1), false),
        ("own", of("own", Restore, 1, 1), of("own", Restore, 1, 1), false),
        ("archive request", of("stray", Archive, 1, 1), of("stray", Archive, 1, 1), false),
        ("other archive", of("stray", Restore, 1, 2), of("stray", Restore, 1, 2), false),
    ] {
        // Without a registration, the daemon has adopted the restore.
        let mut daemon = Daemon::new();
        daemon.rule.archive_ids = vec![1];
        let (first, second) = ([first], [second]);
        assert_eq!(daemon.search(0, &first).foreign_restore, None, "{name}");
        assert_eq!(daemon.search(30, &second).foreign_restore, None, "{name}");

        daemon.copytools.add("stray", 0);
        assert_eq!(daemon.search(40, &first).foreign_restore, None, "{name}");
        assert_eq!(daemon.search(50, &second).foreign_restore.is_some(), is_reported, "{name}");
        assert_eq!(daemon.search(60, &[]).foreign_restore, None, "{name}");
    }
}
