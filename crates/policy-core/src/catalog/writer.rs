//! The worker that writes the catalogs of one destination.
//!
//! A full catalog of a large file system takes hours. Incremental catalogs of the previous series therefore
//! continue meanwhile, and take precedence.
//!
//! No file is ever overwritten. Before the worker publishes or deletes, it confirms that its engine is still
//! the active one. It deletes only files that it has listed before that confirmation. An engine that has been
//! replaced can thus not harm the catalogs of its successor, however late it acts.
//!
//! A replaced engine can also store a manifest late. That catalog is then either complete or not listed,
//! because parts are deleted in only two cases. Either their series has expired, and its manifests are no
//! longer listed. Or their series has no *seal*, an empty file that the worker stores for a full catalog
//! before its last confirmation. Every successor therefore finds the seal of a catalog that can still be
//! published.

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_api::time::Timestamp;

use super::draft::{Draft, has_lost_changes_after};
use super::freshness::Freshness;
use super::id::SEAL_SUFFIX;
use super::listing::Listing;
use super::manifest::VERSION;
use super::reader::MAX_LAYERS;
use super::retention::Retention;
use super::state::{CatalogState, Published};
use super::{CatalogId, Manifest, SourceId};
use crate::Step;
use crate::documents;
use crate::ports::{
    CatalogDestination, CatalogDetails, Change, Clock, Error, Index, Queue, Result, Transaction,
};
use crate::units::DAY;

/// The usual value of [`Settings::full_interval`].
pub const FULL_INTERVAL: Duration = DAY;
/// When a series has this many layers, a new full catalog is due. The series can continue until that catalog
/// is written.
const LONG_SERIES: usize = MAX_LAYERS / 2;
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
/// The longest delay before a failed full catalog is tried again. It is long, because a full catalog is
/// expensive and can fail near its end each time.
const MAX_FULL_RETRY_DELAY: Duration = Duration::from_secs(1800);
const DELETIONS_PER_STEP: usize = 64;

#[derive(Debug, Clone)]
pub struct Settings {
    /// The name of the destination.
    pub destination: String,
    pub fsname: String,
    /// See [`crate::indexer::Settings::file_system`].
    pub identity: String,
    /// The MDTs that have a changelog reader. Empty in scan-only mode.
    pub mdts: Vec<MdtIndex>,
    /// The time from the end of a catalog to the start of the next.
    pub interval: Duration,
    pub full_interval: Duration,
    /// How far back catalogs are kept.
    pub keep: Duration,
    /// A random number, which must differ for each worker.
    pub first_nonce: u64,
}

#[derive(Clone, Copy)]
pub struct Ports<'a> {
    pub index: &'a dyn Index,
    pub destination: &'a dyn CatalogDestination,
    pub details: &'a dyn CatalogDetails,
    /// See [`crate::ports::Actions::confirm_still_active`].
    pub confirm_still_active: &'a dyn Fn() -> Result<()>,
    pub clock: &'a dyn Clock,
}

#[derive(Debug)]
pub struct Writer {
    settings: Settings,
    state: CatalogState,
    freshness: Freshness,
    next_nonce: u64,
    next_catalog: Mono,
    next_full_attempt: Mono,
    full_retry_delay: Duration,
    full: Option<Draft>,
    incremental: Option<Draft>,
    /// True if the writer has not looked for expired series since its start, or since the last full catalog.
    may_have_expired_series: bool,
    /// The files to delete, in reverse order: the last element is deleted next.
    to_delete: Vec<String>,
}

impl Writer {
    pub fn new(settings: Settings, ports: Ports<'_>) -> Result<Self> {
        let now = ports.clock.now();
        let mut state: CatalogState =
            documents::load(ports.index, &CatalogState::key(&settings.destination))?;
        state.since.get_or_insert(now.into());
        state.is_writing_full = false;

        let writer = Self {
            state,
            freshness: Freshness::default(),
            next_nonce: settings.first_nonce,
            next_catalog: now.mono,
            next_full_attempt: now.mono,
            full_retry_delay: Duration::ZERO,
            full: None,
            incremental: None,
            may_have_expired_series: true,
            to_delete: Vec::new(),
            settings,
        };
        writer.commit(ports, Transaction::default())?;
        Ok(writer)
    }

    /// Starts the catalogs that are due, or continues one, or deletes expired files.
    ///
    /// If the destination or Lustre fails, this function does not return an error. It stores the failure for
    /// the status, and abandons only the catalog that it was writing.
    pub fn step(&mut self, ports: Ports<'_>) -> Result<Step> {
        self.freshness.update(&self.settings.mdts, ports.index, ports.clock)?;

        match self.work(ports) {
            Err(error @ (Error::Archive(_) | Error::Lustre(_))) => {
                // Log only the first error. Its text names a file, so it differs for each attempt.
                let error = error.to_string();
                if self.state.error.is_none() {
                    tracing::warn!("cannot write the catalog to {}: {error}", self.settings.destination);
                }
                self.state.error = Some(error);
                self.state.is_writing_full = self.full.is_some();
                self.next_catalog = ports.clock.now().mono + self.settings.interval.min(MAX_RETRY_DELAY);
                self.commit(ports, Transaction::default())?;
                Ok(Step::Idle)
            }
            result => result,
        }
    }

    /// Does the work of one step. A catalog whose draft fails is abandoned.
    fn work(&mut self, ports: Ports<'_>) -> Result<Step> {
        let is_due = ports.clock.now().mono >= self.next_catalog;
        // After the engine starts, a complete index catches up within seconds. Wait for that, so that the
        // first catalog is current. If the index stays behind, start the catalog after one interval anyway.
        let is_ready = self.freshness.current_until.is_some()
            || ports.clock.now().mono >= self.next_catalog + self.settings.interval;

        if let Some(draft) = self.incremental.take() {
            self.incremental = self.advance(draft, ports)?;
        } else if is_due && is_ready {
            return self.start_catalogs(ports);
        } else if !self.to_delete.is_empty() {
            self.delete_some(ports)?;
        } else if let Some(draft) = self.full.take() {
            self.full = self.advance(draft, ports).inspect_err(|_| self.delay_next_full(ports))?;
        } else {
            return Ok(Step::Idle);
        }
        Ok(Step::Busy)
    }

    /// Compares the destination with the stored state, and starts an incremental catalog, a full one, or
    /// both.
    fn start_catalogs(&mut self, ports: Ports<'_>) -> Result<Step> {
        // Nothing can be written before the first scan has ended.
        let can_start_full = self.freshness.is_complete && self.freshness.current_until.is_some();
        let has_begun = self.state.last.is_some() || self.state.pending.is_some() || self.full.is_some();
        if !can_start_full && !has_begun {
            return Ok(Step::Idle);
        }

        let source = SourceId::new(ports.destination.check_owner()?, &self.settings.identity);
        let listing = Listing::read(ports.destination, &source.manifests_directory())?;
        let catalogs = listing.catalogs();
        self.resolve_pending(&catalogs, ports)?;

        let base = self.continuable_catalog(&catalogs, ports)?;
        if let Some(base) = base {
            let id = CatalogId { number: base.id.number + 1, nonce: self.nonce(), ..base.id };
            self.incremental = Some(Draft::incremental(id, base.position, base.layers, base.current_until));
            if let Some(full) = &mut self.full {
                full.catch_up();
            }
        }

        // If there is no catalog to build on, no incremental catalog was started above. Check again soon,
        // because the index may then be ready for a full catalog.
        let now = ports.clock.now();
        self.next_catalog = now.mono + self.settings.interval.min(MAX_RETRY_DELAY);

        // A full catalog needs a complete index. After a changelog gap, the index can lack many files that
        // the previous series has.
        let is_full_due = base.is_none_or(|base| self.needs_successor(base, now.into()));
        if is_full_due && can_start_full && self.full.is_none() && now.mono >= self.next_full_attempt {
            // The listing can be outdated and lack the last catalog. The series number of that catalog must
            // not be used again. Otherwise the catalog's parts would be deleted as the remains of a failed
            // attempt.
            let last = self.state.last.map(|last| last.id).filter(|id| id.source == source);
            let series = catalogs.last().copied().max(last).map_or(1, |id| id.series.saturating_add(1));
            self.start_full(source, series.max(listing.first_series(source)), ports)?;
        }
        Ok(Step::Busy)
    }

    /// Finds out whether a manifest was stored, after a crash or an error interrupted the attempt to store
    /// it.
    fn resolve_pending(&mut self, catalogs: &[CatalogId], ports: Ports<'_>) -> Result<()> {
        let Some(pending) = self.state.pending.take() else { return Ok(()) };
        if catalogs.contains(&pending.id) {
            self.state.last = Some(pending);
        }
        self.commit(ports, Transaction::default())
    }

    /// Returns the last catalog, if an incremental catalog can build on it. `catalogs` lists the catalogs
    /// that the destination has for this file system.
    fn continuable_catalog(&self, catalogs: &[CatalogId], ports: Ports<'_>) -> Result<Option<Published>> {
        let Some(last) = self.state.last else { return Ok(None) };
        let CatalogId { source, series, number, .. } = last.id;

        // If the destination has a later catalog than `last`, the index was restored from a backup.
        let is_newest = catalogs.contains(&last.id)
            && catalogs.last().is_some_and(|newest| (newest.series, newest.number) == (series, number));
        let has_room = last.layers < MAX_LAYERS && (number as usize) < MAX_LAYERS;
        let is_same_queue = last.queue_since == self.freshness.queue_since;
        if !is_newest || !has_room || !is_same_queue || has_lost_changes_after(last.position, ports)? {
            return Ok(None);
        }

        // Check that no manifest or part of the series is missing. A catalog that builds on a missing file
        // would be useless.
        let mut numbers: Vec<u32> =
            catalogs.iter().filter(|id| id.series == series).map(|id| id.number).collect();
        numbers.dedup();
        let parts = ports.destination.list(&source.series_directory(series))?;
        let bytes = parts.iter().fold(0, |sum: u64, part| sum.saturating_add(part.bytes));
        if numbers.len() <= number as usize || bytes < last.bytes {
            // This check is repeated until a full catalog has succeeded, so avoid repeating the warning.
            if self.full.is_none() && self.state.error.is_none() {
                tracing::warn!(
                    "some files of the catalog {} are missing from {}",
                    last.id,
                    self.settings.destination
                );
            }
            return Ok(None);
        }
        Ok(Some(last))
    }

    fn needs_successor(&self, last: Published, now: Timestamp) -> bool {
        // Use the absolute difference, because the clock may have been ahead when the series started.
        let age = now.since(last.series_written).max(last.series_written.since(now));
        age >= self.settings.full_interval || last.layers.max(last.id.number as usize) >= LONG_SERIES
    }

    /// Starts a full catalog. The caller ensures that no catalog has the series number `series` or a higher
    /// one. The new catalog takes the first of these numbers whose directory has no seal (see
    /// [`CatalogId::seal_file`]). Any parts in that directory are left over from attempts that can no longer
    /// be published.
    fn start_full(&mut self, source: SourceId, mut series: u32, ports: Ports<'_>) -> Result<()> {
        let leftovers = loop {
            let files = ports.destination.list(&source.series_directory(series))?;
            if !files.iter().any(|file| file.name.ends_with(SEAL_SUFFIX)) {
                break files;
            }
            series = series.checked_add(1).ok_or_else(|| {
                Error::Archive("no sequence number is left for a new full catalog".to_owned())
            })?;
        };

        self.state.is_writing_full = true;
        self.confirm_and_commit(ports, Transaction::default())?;
        self.to_delete.extend(leftovers.into_iter().map(|file| file.name));

        let id = CatalogId { source, series, number: 0, nonce: self.nonce() };
        self.full = Some(Draft::full(id, self.freshness.current_until.unwrap_or_default(), ports)?);
        Ok(())
    }

    fn delay_next_full(&mut self, ports: Ports<'_>) {
        self.next_full_attempt = ports.clock.now().mono + self.full_retry_delay;
        let first_delay = self.settings.interval.min(MAX_RETRY_DELAY);
        self.full_retry_delay = (2 * self.full_retry_delay).clamp(first_delay, MAX_FULL_RETRY_DELAY);
    }

    /// Writes the next piece of the draft, and returns the draft. If the draft is already complete, publishes
    /// it instead and returns `None`.
    fn advance(&mut self, mut draft: Draft, ports: Ports<'_>) -> Result<Option<Draft>> {
        if !draft.is_done() {
            draft.advance(self.freshness.current_until, ports)?;
            return Ok(Some(draft));
        }

        let source = draft.id.source;
        self.publish(draft, ports)?;
        if self.may_have_expired_series {
            self.expire_old_series(source, ports)?;
        }
        Ok(None)
    }

    /// Stores the manifest. The catalog is first recorded as pending in the index, so that the series can
    /// continue after a crash.
    fn publish(&mut self, draft: Draft, ports: Ports<'_>) -> Result<()> {
        let Draft { id, layers, position, current_until, partial, .. } = draft;
        let written = ports.clock.now().into();
        let previous = if id.is_full() { None } else { self.state.last };
        let bytes: u64 = layers.iter().flatten().map(|part| part.bytes).sum();
        let published = Published {
            id,
            written,
            current_until,
            position,
            queue_since: self.freshness.queue_since,
            series_written: previous.map_or(written, |previous| previous.series_written),
            layers: previous.map_or(0, |previous| previous.layers) + layers.len(),
            bytes: previous.map_or(0, |previous| previous.bytes) + bytes,
        };

        if id.is_full() {
            ports.destination.put(&id.seal_file(), &[])?;
        }

        let mut transaction = Transaction::default();
        transaction.enqueue(Queue::Catalog, &partial.into_iter().map(Change::ReadAgain).collect::<Vec<_>>());
        self.state.pending = Some(published);
        self.confirm_and_commit(ports, transaction)?;

        let previous = previous.map(|previous| previous.id);
        let fsname = self.settings.fsname.clone();
        let manifest = Manifest { version: VERSION, id, previous, fsname, written, current_until, layers };
        manifest.write(ports.destination)?;

        if id.is_full() {
            tracing::info!(bytes, "wrote the full catalog {id} to {}", self.settings.destination);
            self.state.is_writing_full = false;
            self.full_retry_delay = Duration::ZERO;
            self.may_have_expired_series = true;
        }
        self.state.last = self.state.pending.take();
        self.state.error = None;
        self.next_catalog = ports.clock.now().mono + self.settings.interval;
        self.commit(ports, Transaction::default())
    }

    fn expire_old_series(&mut self, source: SourceId, ports: Ports<'_>) -> Result<()> {
        let retention = Retention { keep: self.settings.keep, full_interval: self.settings.full_interval };
        let expiry =
            retention.plan_expiry(source, self.nonce(), ports.clock.now().into(), ports.destination)?;
        self.confirm_and_commit(ports, Transaction::default())?;

        if let Some(mark) = &expiry.mark {
            ports.destination.put(mark, &[])?;
        }
        self.to_delete.extend(expiry.files.into_iter().rev());
        self.may_have_expired_series = false;
        Ok(())
    }

    /// Gives up at the first error. A bucket can forbid deletions, which must not hold up new catalogs.
    fn delete_some(&mut self, ports: Ports<'_>) -> Result<()> {
        for _ in 0..DELETIONS_PER_STEP {
            let Some(file) = self.to_delete.pop() else { break };
            match ports.destination.delete(&file) {
                Err(Error::Archive(error)) => {
                    tracing::warn!("cannot delete expired catalogs: {error}");
                    self.to_delete.clear();
                }
                result => result?,
            }
        }
        Ok(())
    }

    fn nonce(&mut self) -> u64 {
        self.next_nonce = self.next_nonce.wrapping_add(1);
        self.next_nonce
    }

    fn confirm_and_commit(&self, ports: Ports<'_>, transaction: Transaction) -> Result<()> {
        (ports.confirm_still_active)()?;
        self.commit(ports, transaction)
    }

    fn commit(&self, ports: Ports<'_>, transaction: Transaction) -> Result<()> {
        documents::commit(
            ports.index,
            &CatalogState::key(&self.settings.destination),
            &self.state,
            transaction,
        )
    }
}
