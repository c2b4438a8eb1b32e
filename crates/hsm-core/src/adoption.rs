//! Decides which listed requests this daemon may adopt.
//!
//! The core adopts an unknown request if its record names this daemon's mount or no copytool
//! ([`Adopt::Agent`]). [`AdoptionRule`] rewrites the copytool of each record accordingly. It allows a request that
//! the MDT sent to:
//!
//! - this daemon's mount,
//! - the mount of a *predecessor*: an earlier daemon that did not stop cleanly, or
//! - a copytool that has *departed*: it was missing from `hsm.agents` in an earlier listing, and is missing
//!   from this one.
//!
//! One listing does not prove a departure. Its parts are read at different times, and a live copytool is
//! briefly unregistered while it renews its registration.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{Action, ActionItem};
use coordinatool_hsm_protocol::copytools::{Copytools, MAX_UUID_BYTES};
use coordinatool_hsm_protocol::reconcile::{Adopt, Listed, ListedStatus, Reconcile};

/// Minimum time between the two listings that must both lack a copytool before it counts as departed (no
/// longer registered).
pub const DEPARTURE_DELAY: Duration = Duration::from_secs(5);
/// The value that replaces the copytool's UUID in a record that must not be adopted. It is not a valid UUID.
const WITHHELD: &str = "(withheld)";
/// Maximum number of other copytools that are tracked per listing.
pub(crate) const MAX_OTHER_COPYTOOLS: usize = 1024;

/// The requests that `reconcile_adopt` allows the daemon to adopt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdoptableRequests {
    None,
    /// Those of this daemon's mount, of a predecessor, or of a departed copytool.
    Own,
    All,
}

/// Which store a predecessor has used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreOf {
    /// The predecessor used the same store as this daemon. It stored every request there before dispatching
    /// the request, and it recorded every mover there.
    ThisDaemon,
    Unknown,
}

/// The copytools that have active requests but are not registered, and when that was first seen.
#[derive(Debug, Default)]
pub struct Departures(BTreeMap<Box<str>, Mono>);

impl Departures {
    /// Returns the copytools that count as departed in a listing that begins now.
    pub fn departed(&self, now: Mono) -> BTreeSet<Box<str>> {
        let old = self.0.iter().filter(|(_, since)| now.since(**since) >= DEPARTURE_DELAY);
        old.map(|(uuid, _)| uuid.clone()).collect()
    }

    /// Records which copytools are no longer registered, according to a listing that has just ended. Returns
    /// the copytools that the listing shows as unregistered, but that did not count as departed yet. Their
    /// requests have not been adopted.
    pub fn update(&mut self, rule: &AdoptionRule, copytools: &Copytools, now: Mono) -> Vec<Box<str>> {
        let absent = rule.seen.other_copytools.iter().filter(|uuid| copytools.is_absent(uuid));
        self.0 = absent.map(|uuid| (uuid.clone(), self.0.get(uuid).copied().unwrap_or(now))).collect();
        self.0.keys().filter(|uuid| !rule.departed.contains(*uuid)).cloned().collect()
    }
}

/// The adoption rule for one listing.
#[derive(Debug)]
pub struct AdoptionRule {
    pub scope: AdoptableRequests,
    /// The client UUID of this daemon's mount. `None` if the UUID cannot be read, or if the daemon runs
    /// without Lustre.
    pub own_uuid: Option<Box<str>>,
    /// The archives that this daemon serves. Empty means all.
    pub archive_ids: Vec<u32>,
    /// The UUIDs of the predecessors, each with the store that it used.
    pub predecessors: BTreeMap<Box<str>, StoreOf>,
    pub departed: BTreeSet<Box<str>>,
    /// Whether the movers have had `settle_ms` to claim the requests that they are running.
    pub is_claim_period_over: bool,
    /// The listing includes the list `active_requests` of every listed MDT. The started requests in the list
    /// `actions` are then duplicates.
    pub has_active_requests: bool,
    pub seen: SeenRecords,
}

/// The records that a [`AdoptionRule`] has processed.
#[derive(Debug, Default)]
pub struct SeenRecords {
    /// The number of requests that belong to a predecessor or to a copytool that is no longer registered.
    /// Only the archives that this daemon serves are counted.
    pub orphaned_requests: u64,
    /// The number of requests that belong to a predecessor and are for archives that this daemon does not
    /// serve.
    pub requests_for_other_archives: u64,
    /// The copytools that have requests for this daemon's archives. This daemon's mount and the predecessors
    /// are left out.
    other_copytools: BTreeSet<Box<str>>,
    /// The adoption of a record that names no copytool was allowed, because the listing had shown no other
    /// copytool so far.
    assumed_no_other_copytool: bool,
}

/// The start of a listing led to an assumption, and a later part of the listing has disproved that
/// assumption.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Contradiction {
    #[error(
        "the copytool on client {0} was not registered according to an earlier listing, but may be \
         registered now; repeat the reconciliation"
    )]
    CopytoolReturned(Box<str>),
    #[error(
        "another copytool is registered, and hsm.actions does not show which requests belong to that \
         copytool; in the listing, put hsm.agents before hsm.actions, or include only hsm.active_requests"
    )]
    ForeignCopytool,
}

/// Converts a listed request into the item that the kernel pipe would have delivered.
pub(crate) fn adopted(Listed { item, truncated, .. }: Listed) -> ActionItem {
    let extra = if truncated { r#""hai_data_truncated":true"# } else { "" };
    let dfid = if item.action == Action::Restore { item.dfid } else { item.fid };
    ActionItem { timestamp: 0, extra: extra.into(), dfid, ..item }
}

fn is_active(record: &Listed) -> bool {
    matches!(record.status, ListedStatus::Started | ListedStatus::Cancelling)
}

impl AdoptionRule {
    /// Returns the rule for the core. `has_mount` is false if the daemon runs without Lustre.
    pub fn for_core(&self, has_mount: bool) -> Adopt {
        match (self.scope, &self.own_uuid) {
            (AdoptableRequests::All, _) if has_mount && self.is_claim_period_over => Adopt::All,
            (AdoptableRequests::None, _) | (_, None) => Adopt::Nothing,
            (AdoptableRequests::Own | AdoptableRequests::All, Some(uuid)) => Adopt::Agent(uuid.clone()),
        }
    }

    /// Applies the rule to the next steps of the listing, before the core gets them. `copytools` are those
    /// that the listing has shown so far.
    pub fn apply_to_steps(&mut self, steps: &mut [Reconcile], copytools: &Copytools) {
        for step in steps {
            match step {
                Reconcile::Part(records) => self.apply(records, copytools),
                // An abort makes the core discard the listing, including the records that this rule has
                // already allowed.
                Reconcile::End => {
                    if let Err(contradiction) = self.verify(copytools) {
                        *step = Reconcile::Abort(contradiction.to_string());
                    }
                }
                Reconcile::Begin(_) | Reconcile::Elsewhere(_) | Reconcile::Abort(_) => {}
            }
        }
    }

    /// Applies the rule to the next records: rewrites the `agent` of each active request to show the core
    /// whether it may adopt the request.
    fn apply(&mut self, records: &mut Vec<Listed>, copytools: &Copytools) {
        if self.has_active_requests {
            records.retain(|record| !(is_active(record) && record.agent.is_empty()));
        }

        let has_foreign_copytool = self.has_foreign_copytool(copytools);
        for record in records {
            if is_active(record) && record.item.action != Action::Cancel {
                self.count_active_record(record, has_foreign_copytool);
                let is_allowed = self.allows(record, has_foreign_copytool);
                record.agent = if is_allowed { Box::default() } else { WITHHELD.into() };
            }
        }
    }

    /// Counts in `seen` a listed request that the MDT has sent to a copytool. The alerts and the next listing
    /// use these counts to find requests without a live copytool.
    ///
    /// Requests of this daemon's own mount are not counted. For an archive that this daemon does not serve,
    /// only the requests of predecessors are counted.
    fn count_active_record(&mut self, record: &Listed, has_foreign_copytool: bool) {
        let agent = &record.agent;
        // `agent` is the client UUID of the copytool that has the request. `hsm.actions` does not name it.
        if agent.is_empty() {
            self.seen.assumed_no_other_copytool |= self.allows(record, has_foreign_copytool);
            return;
        }
        if self.own_uuid.as_ref() == Some(agent) {
            return;
        }

        let is_predecessor = self.predecessors.contains_key(agent);
        if !self.serves(record.item.archive_id) {
            self.seen.requests_for_other_archives += u64::from(is_predecessor);
            return;
        }

        // These limits bound the memory that a listing can use.
        let other_copytools = &mut self.seen.other_copytools;
        if !is_predecessor
            && other_copytools.len() < MAX_OTHER_COPYTOOLS
            && agent.len() <= MAX_UUID_BYTES
            && !other_copytools.contains(agent)
        {
            other_copytools.insert(agent.clone());
        }
        if self.is_gone(agent) {
            self.seen.orphaned_requests += 1;
        }
    }

    /// Returns whether the core may adopt the request of a record that [`Self::count_active_record`] has
    /// seen.
    fn allows(&self, record: &Listed, has_foreign_copytool: bool) -> bool {
        // `hsm.actions` does not name the copytool, so the request could belong to any registered one.
        let agent = &record.agent;
        if agent.is_empty() {
            return self.is_claim_period_over && !has_foreign_copytool;
        }

        let is_own = self.own_uuid.as_ref() == Some(agent);
        let is_orphan = self.serves(record.item.archive_id) && self.is_gone(agent);
        if !is_own && !is_orphan {
            return false;
        }

        // A mover may still be running the request. That is ruled out only if the predecessor used this
        // daemon's store, which has every dispatched request. Running a remove twice can destroy data, so a
        // remove waits for the movers' claims even with a shared store.
        let was_store_shared = self.predecessors.get(agent) == Some(&StoreOf::ThisDaemon);
        self.is_claim_period_over || (was_store_shared && record.item.action != Action::Remove)
    }

    /// Returns whether a copytool is a predecessor or has departed. A departure counts only for a copytool in
    /// [`SeenRecords::other_copytools`], because `Self::verify` checks no others.
    fn is_gone(&self, uuid: &str) -> bool {
        self.predecessors.contains_key(uuid)
            || (self.departed.contains(uuid) && self.seen.other_copytools.contains(uuid))
    }

    pub(crate) fn serves(&self, archive_id: u32) -> bool {
        self.archive_ids.is_empty() || self.archive_ids.contains(&archive_id)
    }

    /// Returns whether a client UUID belongs neither to this daemon nor to a predecessor.
    pub(crate) fn is_foreign(&self, uuid: &str) -> bool {
        self.own_uuid.as_deref() != Some(uuid) && !self.predecessors.contains_key(uuid)
    }

    pub(crate) fn has_foreign_copytool(&self, copytools: &Copytools) -> bool {
        !self.seen.other_copytools.is_empty() || copytools.uuids().any(|uuid| self.is_foreign(uuid))
    }

    /// Checks the assumptions of [`Self::apply`] against the complete listing. After an error, the listing
    /// must be aborted.
    fn verify(&self, copytools: &Copytools) -> Result<(), Contradiction> {
        if self.scope != AdoptableRequests::Own || self.own_uuid.is_none() {
            return Ok(());
        }

        let mut assumed_departed = self.departed.intersection(&self.seen.other_copytools);
        if let Some(uuid) = assumed_departed.find(|uuid| !copytools.is_absent(uuid)) {
            return Err(Contradiction::CopytoolReturned(uuid.clone()));
        }
        if self.seen.assumed_no_other_copytool && self.has_foreign_copytool(copytools) {
            return Err(Contradiction::ForeignCopytool);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use lustreapi_sys::Fid;

    use super::*;

    /// Returns a listing of one MDT with these registered copytools.
    fn copytools(uuids: &[&str]) -> Copytools {
        let mut copytools = Copytools::default();
        copytools.add_mdt(0);
        uuids.iter().for_each(|uuid| copytools.add(uuid, 1));
        copytools
    }

    fn rule() -> AdoptionRule {
        AdoptionRule {
            scope: AdoptableRequests::Own,
            own_uuid: Some("own".into()),
            archive_ids: vec![1],
            predecessors: [("peer".into(), StoreOf::ThisDaemon), ("claim".into(), StoreOf::Unknown)].into(),
            departed: ["departed".into()].into(),
            is_claim_period_over: true,
            has_active_requests: false,
            seen: SeenRecords::default(),
        }
    }

    fn is_adopted(
        rule: &mut AdoptionRule,
        agent: &str,
        action: Action,
        archive_id: u32,
        registered: &[&str],
    ) -> bool {
        let item = ActionItem::new(action, Fid::new(0x400, 1, 0), 7, archive_id);
        let mut records =
            vec![Listed { item, truncated: false, status: ListedStatus::Started, agent: agent.into() }];
        rule.apply(&mut records, &copytools(registered));
        records.iter().any(|record| record.agent.is_empty())
    }

    #[test]
    fn only_requests_that_no_live_copytool_has_are_adopted() {
        use Action::{Archive, Remove};
        // Columns: copytool, action, archive, and whether it is adopted before and after `settle_ms`.
        for (agent, action, archive_id, early, settled) in [
            ("own", Archive, 1, false, true),
            ("peer", Archive, 1, true, true),
            ("peer", Remove, 1, false, true),
            ("peer", Archive, 2, false, false),
            ("claim", Archive, 1, false, true),
            ("departed", Archive, 1, false, true),
            ("departed", Archive, 2, false, false),
            ("foreign", Archive, 1, false, false),
            ("", Archive, 1, false, true),
        ] {
            for (is_claim_period_over, expected) in [(false, early), (true, settled)] {
                let mut rule = AdoptionRule { is_claim_period_over, ..rule() };
                let adopted = is_adopted(&mut rule, agent, action, archive_id, &["own", "peer"]);

                assert_eq!(adopted, expected, "{agent} {action} {archive_id} settled={is_claim_period_over}");
            }
        }
        assert_eq!(
            AdoptionRule { scope: AdoptableRequests::All, is_claim_period_over: false, ..rule() }
                .for_core(true),
            Adopt::Agent("own".into())
        );
    }

    #[test]
    fn records_without_a_copytool_are_not_adopted_next_to_a_foreign_copytool() {
        assert!(!is_adopted(&mut rule(), "", Action::Archive, 1, &["foreign"]));
        assert!(!is_adopted(
            &mut AdoptionRule { has_active_requests: true, ..rule() },
            "",
            Action::Archive,
            1,
            &[]
        ));
        let mut listed_later = rule();
        assert!(is_adopted(&mut listed_later, "", Action::Archive, 1, &[]));
        assert!(listed_later.verify(&copytools(&["own"])).is_ok());
        assert!(listed_later.verify(&copytools(&["own", "foreign"])).is_err());

        let mut steps = [Reconcile::End];
        listed_later.apply_to_steps(&mut steps, &copytools(&["own", "foreign"]));
        assert!(matches!(steps, [Reconcile::Abort(_)]));
    }

    #[test]
    fn a_departure_needs_two_listings_that_lack_the_copytool() {
        let start = Mono(0);
        let mut departures = Departures::default();
        // Columns: seconds, the registered copytools, whether the request is adopted, and whether the listing
        // is valid.
        for (seconds, registered, adopted, is_valid) in [
            (0, &["x"][..], false, true),
            (10, &[], false, true),
            (14, &[], false, true),
            (15, &[], true, true),
            (16, &["x"], true, false),
            (30, &[], false, true),
        ] {
            let now = start + Duration::from_secs(seconds);
            let mut rule = AdoptionRule { departed: departures.departed(now), ..rule() };
            assert_eq!(is_adopted(&mut rule, "x", Action::Restore, 1, &[]), adopted, "at {seconds} s");
            assert_eq!(rule.verify(&copytools(registered)).is_ok(), is_valid, "at {seconds} s");
            let unconfirmed = departures.update(&rule, &copytools(registered), now);
            assert_eq!(!unconfirmed.is_empty(), registered.is_empty() && !adopted, "at {seconds} s");
        }
    }
}
