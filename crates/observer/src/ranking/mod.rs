//! Ranks jobs, users and clients by their rates since the previous reading, without I/O.
//!
//! Every entry of every target is compared with the [`Baseline`], and the sums per user and per file system
//! are computed before any list is shortened. A new job, a job that is spread over many targets and a user
//! with many small jobs are therefore all ranked correctly.

mod baseline;
mod counts;
#[cfg(test)]
mod tests;
mod top;

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::time::Duration;

pub use baseline::Baseline;
use baseline::TargetBaseline;
use coordinatool_observer_api::activity::{ActorRates, CurrentRates, MAX_BUSIEST_PER_TARGET, TargetActivity};
use counts::{Counts, Rates};
use top::Sums;

use crate::formats::job_id::{HostField, UserField};
use crate::formats::job_stats::Entry;

const MAX_RATES_PER_TARGET: usize = 20;
const MAX_RATES_PER_FILE_SYSTEM: usize = 100;

// These limits keep the observer below `MemoryMax` of its systemd unit.
const MAX_BASELINE_BYTES: usize = 48 << 20;
const MAX_ENTRIES_PER_TARGET: usize = 400_000;
const MAX_ACTIVE_IDS: usize = 200_000;
const MAX_ACTIVE_USERS: usize = 50_000;
const MAX_ACTIVE_WHOLE_JOBS: usize = 10_000;
const MAX_CANDIDATES: usize = 2000;

/// The longest expected time from the start of a target's reading until one of its entries is read.
const READ_DELAY_SECONDS: f32 = 30.0;

/// Ranks the entries of one reading of the `jobs` or `clients` source.
#[derive(Debug)]
pub struct Ranker {
    before: Baseline,
    next: Baseline,
    free_baseline_bytes: usize,
    user_field: Option<UserField>,
    host_field: Option<HostField>,
    /// The sums over the targets of the current file system. `None` until one of them has rates.
    file_system: Option<FileSystemSums>,
}

#[derive(Debug, Default)]
struct FileSystemSums {
    total: Rates,
    ids: Sums<MAX_ACTIVE_IDS>,
    users: Sums<MAX_ACTIVE_USERS>,
}

#[derive(Debug, Default)]
struct TargetSums {
    total: Rates,
    users: Sums<MAX_ACTIVE_USERS>,
    /// By job id without the host name. Empty unless the ids contain one.
    whole_jobs: Sums<MAX_ACTIVE_WHOLE_JOBS>,
}

impl TargetSums {
    /// Returns a target's rates over the last `seconds`.
    fn rates(&self, busiest: &[(Entry, Rates)], seconds: f32) -> CurrentRates {
        let active = busiest.iter().filter(|(_, rates)| rates.operations() > 0.0).take(MAX_RATES_PER_TARGET);
        let users = self.users.top(MAX_RATES_PER_TARGET);
        CurrentRates {
            seconds: Some(seconds.into()),
            total: self.total.summary(),
            top: active.map(|(entry, rates)| row(&entry.id, rates)).collect(),
            users: users.map(|(id, rates)| row(id, rates)).collect(),
            whole_jobs: self.whole_jobs.top(MAX_RATES_PER_TARGET).map(|(id, rates)| row(id, rates)).collect(),
        }
    }
}

#[derive(Debug)]
pub struct RankedTarget {
    /// The busiest entries, with each id only once. If few entries are active, the idle entries with the
    /// highest totals fill the rest of the list.
    pub busiest: Vec<Entry>,
    pub entry_count: usize,
    /// Whether the target has more entries than the next reading can compute rates for.
    pub exceeds_limit: bool,
    pub facts: TargetActivity,
}

impl Ranker {
    pub fn new(before: Baseline, user_field: Option<UserField>) -> Self {
        Self {
            before,
            next: Baseline::default(),
            free_baseline_bytes: MAX_BASELINE_BYTES,
            user_field,
            host_field: None,
            file_system: None,
        }
    }

    /// Also adds up each job over its nodes, if the ids contain a host name.
    pub fn with_host_field(self, host_field: Option<HostField>) -> Self {
        Self { host_field, ..self }
    }

    /// Returns the busiest entries (jobs or clients) of a target. Also adds the rates of all entries to the
    /// sums of the current file system, and keeps their counters for the next reading. `now` is the time on
    /// the monotonic clock.
    ///
    /// # Errors
    /// Returns the first error in `entries`. The target then has no rates in the next reading either.
    pub fn rank_target<E>(
        &mut self,
        target: &str,
        now: Duration,
        entries: impl Iterator<Item = Result<Entry, E>>,
    ) -> Result<RankedTarget, E> {
        // A baseline has the counters of a target's entries at one reading. The rates are computed from the
        // increase of the counters since the baseline.
        let before = self.before.0.remove(target).filter(|before| before.read_at < now);
        let interval = before.as_ref().map(|before| Interval::since(before, now));

        // The entries are streamed. Only their counters, the sums and the candidates for the list of the
        // busiest entries stay in memory.
        let mut next = TargetBaseline { read_at: now, ..TargetBaseline::default() };
        let mut keys = Keys::default();
        let mut candidates = Candidates::default();
        let mut sums = TargetSums::default();
        let mut entry_count = 0;
        for entry in entries {
            let entry = entry?;
            entry_count += 1;
            let key = keys.assign(&entry);
            let counts = Counts::of(&entry.operations);
            // If the baseline has no room for the entry, the entry is still ranked in this reading. It then
            // has no rates in the next reading.
            if entry_count <= MAX_ENTRIES_PER_TARGET && next.entries.len() < self.free_baseline_bytes {
                next.push(key, &counts);
            } else {
                next.is_truncated = true;
            }

            let rates = interval.as_ref().and_then(|interval| interval.rates(key, &entry, &counts));
            let rates = rates.unwrap_or_default();
            if rates.operations() > 0.0 {
                self.add_to_sums(&mut sums, &entry.id, &rates);
            }
            candidates.add(entry, rates);
        }

        // The first reading of a target has totals, but no rates.
        let busiest = candidates.take_busiest();
        let totals = busiest.iter().map(|(entry, _)| Counts::of(&entry.operations).totals(&entry.id));
        let mut facts = TargetActivity {
            target: target.to_owned(),
            busiest: totals.collect(),
            ..TargetActivity::default()
        };
        if let Some(interval) = interval {
            self.file_system.get_or_insert_default().total.add(&sums.total);
            facts.current = Some(sums.rates(&busiest, interval.seconds));
        }

        let exceeds_limit = next.is_truncated;
        self.keep_for_next_reading(target, next);
        let busiest = busiest.into_iter().map(|(entry, _)| entry).collect();
        Ok(RankedTarget { busiest, entry_count, exceeds_limit, facts })
    }

    /// Adds the rates of an active entry to the sums of its target and of its file system.
    fn add_to_sums(&mut self, target: &mut TargetSums, id: &str, rates: &Rates) {
        let file_system = self.file_system.get_or_insert_default();
        target.total.add(rates);
        file_system.ids.add(id, rates);
        if let Some(field) = self.host_field {
            target.whole_jobs.add(&field.without_host(id), rates);
        }
        if let Some(user) = self.user_field.and_then(|field| field.user(id)) {
            target.users.add(user, rates);
            file_system.users.add(user, rates);
        }
    }

    fn keep_for_next_reading(&mut self, target: &str, mut baseline: TargetBaseline) {
        self.free_baseline_bytes = self.free_baseline_bytes.saturating_sub(baseline.entries.len());
        baseline.entries.shrink_to_fit();
        self.next.0.insert(target.to_owned(), baseline);
    }

    /// Returns the JSON of the rates, summed over the targets that were ranked since the last call. Returns
    /// `None` if none of these targets has rates.
    pub fn finish_file_system(&mut self) -> Option<CurrentRates> {
        let sums = self.file_system.take()?;
        let top = sums
            .ids
            .top(MAX_RATES_PER_FILE_SYSTEM)
            .map(|(id, rates)| detailed_row(id, rates, self.user_field.and_then(|field| field.user(id))));
        let users =
            sums.users.top(MAX_RATES_PER_FILE_SYSTEM).map(|(id, rates)| detailed_row(id, rates, None));
        Some(CurrentRates {
            total: sums.total.summary(),
            top: top.collect(),
            users: users.collect(),
            ..CurrentRates::default()
        })
    }

    /// Returns the baseline for the next reading.
    pub fn finish(self) -> Baseline {
        self.next
    }
}

fn row(id: &str, rates: &Rates) -> ActorRates {
    ActorRates { id: id.to_owned(), rates: rates.summary(), ..ActorRates::default() }
}

fn detailed_row(id: &str, rates: &Rates, user: Option<&str>) -> ActorRates {
    ActorRates { user: user.map(str::to_owned), by_operation: Some(rates.by_operation()), ..row(id, rates) }
}

/// The time since the previous reading of a target, and the counters at that reading.
struct Interval<'a> {
    counts: baseline::Index<'a>,
    is_truncated: bool,
    seconds: f32,
}

impl<'a> Interval<'a> {
    fn since(before: &'a TargetBaseline, now: Duration) -> Self {
        let seconds = (now - before.read_at).as_secs_f32();
        Self { counts: before.index(), is_truncated: before.is_truncated, seconds }
    }

    /// Returns `None` if the entry's counters at the start of the interval are unknown.
    fn rates(&self, key: u64, entry: &Entry, counts: &Counts) -> Option<Rates> {
        if let Some(rates) = self.counts.get(key).and_then(|before| counts.rates_since(&before, self.seconds))
        {
            return Some(rates);
        }
        // There are no usable earlier counters. The entry may still be old, if the previous reading missed
        // it. Counting from zero would then show its totals as a spike, so do that only for a new entry.
        let is_new =
            entry.elapsed_seconds.is_none_or(|elapsed| elapsed as f32 <= self.seconds + READ_DELAY_SECONDS);
        if !is_new || self.is_truncated {
            return None;
        }
        counts.rates_since(&Counts::default(), self.seconds)
    }
}

/// Assigns each entry a key that is the same in the next reading. Lustre can print the same id for different
/// entries. Such entries are distinguished by their start times, or else by their order.
#[derive(Default)]
struct Keys {
    occurrences: HashMap<u64, u64>,
}

impl Keys {
    fn assign(&mut self, entry: &Entry) -> u64 {
        let key = stable_hash((&entry.id, entry.start_time));
        if self.occurrences.len() >= MAX_ENTRIES_PER_TARGET {
            return key;
        }
        key.wrapping_add(*self.occurrences.entry(key).and_modify(|count| *count += 1).or_default())
    }
}

/// Returns a hash that is the same in every process of this executable.
fn stable_hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

/// The entries that may be among the busiest of a target, by id.
#[derive(Default)]
struct Candidates(BTreeMap<String, (Entry, Rates)>);

impl Candidates {
    fn add(&mut self, entry: Entry, rates: Rates) {
        if let Some((known, sum)) = self.0.get_mut(&entry.id) {
            known.merge(entry);
            sum.add(&rates);
        } else if !entry.operations.is_empty() {
            self.0.insert(entry.id.clone(), (entry, rates));
        }
        if self.0.len() >= MAX_CANDIDATES {
            self.0 = self.take_busiest().into_iter().map(|kept| (kept.0.id.clone(), kept)).collect();
        }
    }

    fn take_busiest(&mut self) -> Vec<(Entry, Rates)> {
        let mut all: Vec<_> = std::mem::take(&mut self.0).into_values().collect();
        let weight = |(entry, rates): &(Entry, Rates)| {
            let [by_operations, by_bytes] = top::weights(rates);
            let totals = Counts::of(&entry.operations);
            [(by_operations, totals.operations()), (by_bytes, totals.bytes())]
        };
        let weights: Vec<_> = all.iter().map(weight).collect();
        let busiest = top::busiest(&weights, MAX_BUSIEST_PER_TARGET);
        busiest.into_iter().map(|index| std::mem::take(&mut all[index])).collect()
    }
}
