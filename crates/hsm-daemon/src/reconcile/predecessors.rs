//! The earlier daemons of this file system that did not stop cleanly.
//!
//! An MDT keeps their active requests under the UUID of their client mount, and sends new requests to that
//! mount for as long as it is registered. `docs/internals/hsm-durability.md` has the details and cites
//! Lustre's source.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use coordinatool_hsm_core::adoption::StoreOf;
use coordinatool_hsm_protocol::copytools::Copytools;
use coordinatool_lustre::guard::{Claim, StoredPredecessor};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// When the list is full, the oldest predecessor is dropped.
const MAX_PREDECESSORS: usize = 64;
/// How long a predecessor is assumed to be registered if no listing shows whether it is. An MDT evicts a
/// silent client after about 150 s (`PING_EVICT_TIMEOUT`).
const ASSUMED_REGISTRATION: Duration = Duration::from_secs(300);
/// How long a predecessor is remembered after its registration has gone, or if its UUID is unknown.
const RETENTION: Duration = Duration::from_secs(3600);

/// The predecessors whose requests this daemon adopts. Clones share one list, and any thread may use them.
#[derive(Debug, Clone, Default)]
pub struct Predecessors(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    list: Mutex<Vec<Predecessor>>,
    added: Notify,
    additions: AtomicU64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Predecessor {
    /// The client UUID of the predecessor's mount. `None` if the predecessor's claim file has no UUID.
    pub uuid: Option<Box<str>>,
    pub host: String,
    pub registration: Registration,
    /// Whether a reconciliation has been able to adopt the predecessor's requests.
    pub is_reconciled: bool,
    store: StoreOf,
    /// When the predecessor was added, or when its registration was found to be gone.
    since: Instant,
}

/// The state of a predecessor's copytool registration, according to the latest listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Registration {
    Unknown,
    Present,
    /// One listing of all MDTs lacked the registration. A second listing is needed, because an MDT may have
    /// sent the predecessor a request while the first listing was read.
    MissingOnce,
    /// Two listings in a row lacked the registration. From now on, a copytool on that mount counts as an
    /// unrelated copytool.
    Gone,
    /// A copytool has registered on the predecessor's mount again. It may be the predecessor itself, if that
    /// daemon hung and was evicted, or it may be another copytool.
    RegisteredAgain,
    /// The predecessor ran on this daemon's mount, so this daemon's registration has replaced the
    /// predecessor's.
    ReplacedByOwn,
}

/// How often listings must be read to follow the predecessors.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Watch {
    None,
    /// No listing has shown whether a predecessor is still registered.
    Slow,
    /// New requests may be going to a predecessor.
    Fast,
}

/// The result of a reconciliation, as far as it concerns the predecessors.
#[derive(Debug)]
pub(super) struct Evidence<'a> {
    pub copytools: &'a Copytools,
    pub own_uuid: Option<&'a str>,
    /// Whether the listing shows the registered copytools of every MDT.
    pub covers_all_mdts: bool,
    /// The listing includes the MDTs' requests, and the decision about each request has been made: none was
    /// postponed or left undecided.
    pub is_conclusive: bool,
    /// When the listing began. The listing proves nothing about a predecessor that was added after this time.
    pub began: Instant,
}

impl Predecessors {
    /// Adds a previously active daemon that used the same store as this daemon and may still be registered.
    /// Its archive and restore requests are adopted at once, and its remove requests after `settle_ms`. If
    /// the store may have lost writes, the coordinator does not dispatch the adopted requests until the
    /// movers have reported which requests they are running.
    ///
    /// `client_uuid` is that daemon's [`super::Reconciler::client_uuid`]. It may equal this daemon's UUID.
    pub fn add(&self, client_uuid: &str, host: &str) {
        let uuid = Some(client_uuid).filter(|uuid| !uuid.is_empty());
        self.insert(uuid, host, StoreOf::ThisDaemon, Registration::Unknown);
        self.0.added.notify_one();
    }

    /// Adds an earlier daemon that left its claim file in Lustre. The store that this predecessor used is
    /// unknown, unless the predecessor has also been added with [`Self::add`].
    pub(super) fn add_claim(&self, claim: &Claim, own_uuid: Option<&str>) {
        let is_known =
            self.0.list.lock().iter().any(|predecessor| predecessor.is(claim.client(), claim.host()));
        if is_known {
            return;
        }

        if own_uuid.is_some() && claim.client() == own_uuid {
            // The predecessor used the same mount, so new requests already reach this daemon. No extra
            // reconciliation is needed before the regular one after the start.
            self.insert(claim.client(), claim.host(), StoreOf::Unknown, Registration::ReplacedByOwn);
        } else {
            self.insert(claim.client(), claim.host(), StoreOf::Unknown, Registration::Unknown);
            self.0.added.notify_one();
        }
    }

    /// Reports a predecessor that an earlier daemon has recorded in Lustre. The store that the predecessor
    /// used is unknown.
    pub(super) fn add_stored(&self, stored: &StoredPredecessor) {
        let uuid = Some(stored.uuid());
        let is_known = self.0.list.lock().iter().any(|predecessor| predecessor.is(uuid, stored.host()));
        if !is_known {
            self.insert(uuid, stored.host(), StoreOf::Unknown, Registration::Unknown);
            self.0.added.notify_one();
        }
    }

    /// Returns the predecessors that may still be registered: their registration is present or unknown.
    pub(super) fn possibly_registered(&self, archive_ids: &[u32]) -> Vec<StoredPredecessor> {
        let list = self.0.list.lock();
        list.iter()
            .filter(|predecessor| {
                matches!(predecessor.registration, Registration::Unknown | Registration::Present)
            })
            .filter_map(|predecessor| {
                StoredPredecessor::new(predecessor.uuid.as_deref()?, &predecessor.host, archive_ids)
            })
            .collect()
    }

    fn insert(&self, uuid: Option<&str>, host: &str, store: StoreOf, registration: Registration) {
        let mut list = self.0.list.lock();
        list.retain(|predecessor| !predecessor.is(uuid, host));
        if list.len() >= MAX_PREDECESSORS {
            list.remove(0);
        }
        self.0.additions.fetch_add(1, Ordering::Relaxed);
        list.push(Predecessor {
            uuid: uuid.map(Into::into),
            host: host.to_owned(),
            registration,
            is_reconciled: false,
            store,
            since: Instant::now(),
        });
    }

    /// Returns how many predecessors have ever been added.
    pub(super) fn additions(&self) -> u64 {
        self.0.additions.load(Ordering::Relaxed)
    }

    /// Waits until a predecessor is added. Returns at once if one has been added since the previous call.
    pub(super) async fn added(&self) {
        self.0.added.notified().await;
    }

    pub(crate) fn list(&self) -> Vec<Predecessor> {
        self.0.list.lock().clone()
    }

    /// Returns the UUIDs whose requests may be adopted, each with the store that its daemon used.
    pub(super) fn adoptable(&self) -> BTreeMap<Box<str>, StoreOf> {
        let list = self.0.list.lock();
        // Leave out a predecessor on this daemon's own mount, because the requests of that mount are adopted
        // anyway.
        let current = list.iter().filter(|predecessor| {
            !predecessor.has_been_gone() && predecessor.registration != Registration::ReplacedByOwn
        });
        current.filter_map(|predecessor| Some((predecessor.uuid.clone()?, predecessor.store))).collect()
    }

    pub(super) fn watch(&self, now: Instant) -> Watch {
        self.0.list.lock().iter().map(|predecessor| predecessor.watch(now)).max().unwrap_or(Watch::None)
    }

    /// Returns how many requests each predecessor has received. Returns `None` if one of the predecessors is
    /// no longer registered.
    pub(super) fn request_counts(&self, copytools: &Copytools) -> Option<Vec<u64>> {
        self.adoptable().keys().map(|uuid| copytools.request_count_of(uuid)).collect()
    }

    pub(super) fn update(&self, evidence: &Evidence<'_>, now: Instant) {
        self.0.list.lock().retain_mut(|predecessor| {
            predecessor.since > evidence.began || predecessor.update(evidence, now)
        });
    }

    /// For each predecessor whose registration was gone, checks whether its mount has registered again. This
    /// check runs between reconciliations.
    pub(super) fn update_gone(&self, copytools: &Copytools, now: Instant) {
        self.0.list.lock().retain_mut(|predecessor| {
            !predecessor.has_been_gone() || predecessor.update_gone(copytools, now)
        });
    }
}

impl Predecessor {
    fn is(&self, uuid: Option<&str>, host: &str) -> bool {
        self.uuid.as_deref() == uuid && (uuid.is_some() || self.host == host)
    }

    fn has_been_gone(&self) -> bool {
        matches!(self.registration, Registration::Gone | Registration::RegisteredAgain)
    }

    fn has_expired(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.since) >= RETENTION
    }

    fn watch(&self, now: Instant) -> Watch {
        // Listings identify a daemon by its UUID, so reading them is useless if the UUID is unknown.
        if self.uuid.is_none() {
            return Watch::None;
        }
        match self.registration {
            Registration::Present | Registration::MissingOnce => Watch::Fast,
            Registration::Unknown if now.saturating_duration_since(self.since) < ASSUMED_REGISTRATION => {
                Watch::Fast
            }
            Registration::Unknown => Watch::Slow,
            Registration::Gone | Registration::RegisteredAgain | Registration::ReplacedByOwn => Watch::None,
        }
    }

    /// Updates the predecessor with the result of a reconciliation. Returns whether the predecessor must
    /// still be remembered.
    fn update(&mut self, evidence: &Evidence<'_>, now: Instant) -> bool {
        self.is_reconciled |= evidence.is_conclusive;
        if self.has_been_gone() {
            return self.update_gone(evidence.copytools, now);
        }

        // Without a UUID, no listing can show that the predecessor is no longer registered. So forget the
        // predecessor when it has been reconciled and has expired.
        let Some(uuid) = self.uuid.as_deref() else { return !(self.is_reconciled && self.has_expired(now)) };
        // The predecessor ran on the same mount, so this daemon's registration has replaced the
        // predecessor's. Remember the predecessor only until its requests have been reconciled.
        if self.registration == Registration::ReplacedByOwn || evidence.own_uuid == Some(uuid) {
            return !self.is_reconciled;
        }

        let is_listed = evidence.copytools.request_count_of(uuid).is_some();
        if is_listed {
            self.registration = Registration::Present;
        } else if evidence.copytools.is_absent(uuid) {
            self.record_absence(evidence, now);
        }
        true
    }

    /// Records that a listing lacks the predecessor's registration. The registration counts as gone when two
    /// listings in a row lack it. Both listings must be conclusive and cover all MDTs.
    fn record_absence(&mut self, evidence: &Evidence<'_>, now: Instant) {
        if !evidence.covers_all_mdts || !evidence.is_conclusive {
            self.registration = Registration::Unknown;
        } else if self.registration == Registration::MissingOnce {
            self.registration = Registration::Gone;
            self.since = now;
        } else {
            self.registration = Registration::MissingOnce;
        }
    }

    fn update_gone(&mut self, copytools: &Copytools, now: Instant) -> bool {
        let Some(uuid) = self.uuid.as_deref() else { return false };
        if copytools.request_count_of(uuid).is_some() {
            self.registration = Registration::RegisteredAgain;
        } else if copytools.is_absent(uuid) {
            self.registration = Registration::Gone;
        }
        self.registration == Registration::RegisteredAgain || !self.has_expired(now)
    }
}

#[cfg(test)]
mod tests {
    use Registration::{Gone, MissingOnce, Present, RegisteredAgain, Unknown};

    use super::*;

    /// Returns a listing of one MDT with these registered copytools.
    fn copytools(uuids: &[&str]) -> Copytools {
        let mut copytools = Copytools::default();
        copytools.add_mdt(0);
        uuids.iter().for_each(|uuid| copytools.add(uuid, 1));
        copytools
    }

    fn update(predecessors: &Predecessors, registered: &[&str], covers_all_mdts: bool, is_conclusive: bool) {
        let now = Instant::now();
        let copytools = &copytools(registered);
        predecessors.update(
            &Evidence { copytools, own_uuid: Some("own"), covers_all_mdts, is_conclusive, began: now },
            now,
        );
    }

    #[test]
    fn a_mount_stops_being_a_predecessor_once_its_registration_has_gone() {
        let predecessors = Predecessors::default();
        predecessors.add("a", "hsm1");
        // Columns: registered copytools, all MDTs listed, conclusive, and the expected state.
        for (registered, all_mdts, conclusive, registration, watch) in [
            (&["a"][..], true, true, Present, Watch::Fast),
            (&[], false, true, Unknown, Watch::Fast),
            (&[], true, false, Unknown, Watch::Fast),
            (&[], true, true, MissingOnce, Watch::Fast),
            (&["a"], true, true, Present, Watch::Fast),
            (&[], true, true, MissingOnce, Watch::Fast),
            (&[], true, true, Gone, Watch::None),
            (&["a"], true, true, RegisteredAgain, Watch::None),
        ] {
            update(&predecessors, registered, all_mdts, conclusive);
            assert_eq!(
                (predecessors.list()[0].registration, predecessors.watch(Instant::now())),
                (registration, watch)
            );
            assert_eq!(predecessors.adoptable().is_empty(), watch == Watch::None);
        }
        predecessors.add("a", "hsm1");
        assert_eq!((predecessors.list().len(), predecessors.adoptable().len()), (1, 1));
        assert_eq!(predecessors.watch(Instant::now() + ASSUMED_REGISTRATION), Watch::Slow);
    }

    #[test]
    fn a_claim_does_not_downgrade_a_reported_leader() {
        let predecessors = Predecessors::default();
        predecessors.add("a", "hsm1");
        for name in ["host=hsm1,pid=1,client=a", "host=hsm2,pid=1,client=b", "host=hsm3,pid=1"] {
            predecessors.add_claim(&Claim::parse(name).unwrap(), Some("own"));
        }
        assert_eq!(
            predecessors.adoptable(),
            [("a".into(), StoreOf::ThisDaemon), ("b".into(), StoreOf::Unknown)].into()
        );
        assert_eq!(predecessors.list().len(), 3);
    }

    #[test]
    fn an_earlier_leader_on_this_mount_needs_one_reconciliation() {
        let predecessors = Predecessors::default();
        predecessors.add("own", "hsm1");
        update(&predecessors, &["own"], true, false);
        assert_eq!(predecessors.list()[0].registration, Unknown);
        update(&predecessors, &["own"], true, true);
        assert_eq!(predecessors.list(), []);
    }
}
