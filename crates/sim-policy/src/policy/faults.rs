//! Faults and administrators' commands. The errors and crashes of single calls are in [`super::thread`].

use coordinatool_policy_core::documents::{Controls, IndexerState};
use coordinatool_policy_core::file::ArchiveId;
use coordinatool_policy_core::ports::{Change, Queue};
use lustreapi_sys::abi::{HS_ARCHIVED, HS_LOST};

use super::site::Site;
use super::world::World;
use crate::file_system::{ROOT, mdt_of};

impl World {
    pub fn inject_fault(&self) {
        match self.below(24) {
            // Start a new engine while the previous one keeps running.
            0 => self.start_engine(false),
            1 if self.site().database.documents.contains_key(IndexerState::KEY) => {
                self.site().stop_engine();
                self.start_engine(true);
            }
            2 => {
                self.site().change_rules();
                self.reload_policy();
            }
            3..7 => {
                self.site().repair();
                self.enable_rules();
            }
            7..10 => self.run_command(),
            _ => self.site().break_something(),
        }
    }

    pub fn enable_rules(&self) {
        let policy = self.policy.borrow();
        let mut site = self.site();
        site.controls.paused = false;
        site.controls.paused_rules.clear();
        site.controls.enabled =
            policy.rules.iter().map(|rule| (rule.name.clone(), policy.definition(rule))).collect();
        site.ledger.approved = Some(site.rules.clone());
        site.store_controls();
    }

    pub fn stop_faults(&self) {
        self.site().stop_faults();
        // Raise low limits on the files and bytes per run. Without faults, each rule runs only once a day,
        // and files that are always skipped would use up a low limit.
        if self.site().rules.limits.max_bytes != u64::MAX {
            self.site().rules.limits.max_files = 1000;
            self.site().rules.limits.max_bytes = u64::MAX;
            self.reload_policy();
        }
        self.enable_rules();
    }

    fn reload_policy(&self) {
        let mut site = self.site();
        site.stop_engine();
        match site.rules.policy() {
            Ok(policy) => *self.policy.borrow_mut() = policy.into(),
            Err(error) => site.violation = Some(error.into()),
        }
    }

    fn run_command(&self) {
        let mut site = self.site();
        let Some(rule) = site.rng.pick(&self.policy.borrow().rules).map(|rule| rule.name.clone()) else {
            return;
        };
        match site.rng.below(12) {
            0 => site.controls.paused = true,
            1 => site.controls.paused_rules.extend([rule]),
            2 => {
                site.controls.enabled.clear();
                site.ledger.approved = None;
            }
            3 | 4 => site.controls.scan_requests += 1,
            _ => *site.controls.run_requests.entry(rule).or_default() += 1,
        }
        site.store_controls();
    }
}

impl Site {
    pub fn stop_engine(&mut self) {
        self.processes.remove(&self.claimant);
    }

    fn change_rules(&mut self) {
        self.report.rule_changes += 1;
        self.rules.change(&mut self.rng);
    }

    pub fn store_controls(&mut self) {
        let text = serde_json::json!(self.controls).to_string();
        self.note(format_args!("controls: {text}"));
        self.database.documents.insert(Controls::KEY.to_owned(), text);
    }

    fn break_something(&mut self) {
        let mdt = self.rng.below(2) as usize;
        match self.rng.below(20) {
            0 => self.jump_clock(),
            1 => self.daemon.is_locked ^= true,
            2 | 3 => self.daemon.paused_archive = Some(ArchiveId(self.rng.between(1, 2) as u32)),
            4..=6 => self.daemon.has_broken_movers ^= true,
            7 => {
                // The daemon loses its history of requests, either because it restarts or because newer
                // requests fill the history.
                self.daemon.history.clear();
                if self.rng.one_in(2) {
                    self.daemon.started_ms = self.now_ms;
                }
            }
            8 => self.daemon.pending.retain(|request| request.is_delivered),
            9..12 => self.unhealthy_osts[self.rng.below(4) as usize] ^= true,
            12 if self.catalogs.is_enabled => self.lose_catalog_file(),
            13 if self.catalogs.is_enabled => self.run_engine_without_catalogs(),
            12..15 => self.damage_archive(),
            _ if self.scenario.scan_only => {}
            15 => self.purge_changelog(mdt, false),
            16 => self.purge_changelog(mdt, true),
            _ => {
                let lost_records = self.rng.between(1, 5);
                self.crash_mdt(mdt, lost_records);
            }
        }
    }

    /// Changes the index as if an older engine, which does not write catalogs, had applied the latest
    /// changes.
    fn run_engine_without_catalogs(&mut self) {
        let Some(text) = self.database.documents.get_mut(IndexerState::KEY) else { return };
        let Ok(state) = serde_json::from_str(text) else { return };
        *text = serde_json::json!(IndexerState { queues_for_catalogs_since: None, ..state }).to_string();
        self.database.batches.retain(|(queue, _)| *queue != Queue::Catalog);
        self.note(format_args!("an engine without catalogs has run"));
        self.stop_engine();
    }

    fn jump_clock(&mut self) {
        self.catalogs.has_clock_been_wrong = true;
        let hours = if self.clock_error_seconds == 0 { self.rng.between(1, 48) as i64 } else { 0 };
        self.clock_error_seconds = hours * if self.rng.one_in(3) { -3600 } else { 3600 };
        self.note(format_args!("the engine's clock is wrong by {} s", self.clock_error_seconds));
        if self.rng.one_in(2) {
            self.report.hidden_jumps += 1;
            self.stop_engine();
        }
    }

    fn damage_archive(&mut self) {
        let position = self.rng.below(self.copies.len() as u64);
        let Some(&fid) = self.copies.keys().nth(position as usize) else { return };
        self.note(format_args!("the copy of {fid} is lost"));
        self.report.lost_copies += 1;
        self.lose_copy(fid);
        if self.rng.one_in(3) && self.namespace.inodes.get(&fid).is_some_and(|inode| inode.has(HS_ARCHIVED)) {
            self.update(fid, |inode| inode.attributes.hsm.flags |= HS_LOST);
        }
    }

    fn purge_changelog(&mut self, mdt: usize, deregisters: bool) {
        self.note(format_args!("MDT {mdt} is cleared; user deregistered: {deregisters}"));
        self.record_purge(mdt, deregisters);
        let log = &mut self.logs[mdt];
        log.clear(log.last_index);
        log.was_disturbed = true;
        if deregisters {
            self.report.lost_users += 1;
            log.cleared = None;
        }
    }

    fn crash_mdt(&mut self, mdt: usize, lost_records: u64) {
        // A real crash loses both the records and the changes that they describe. Such a crash affects the
        // engine only if the engine has already read those records.
        if self.logs[mdt].records.last().is_some_and(|last| last.is_committed) {
            self.note(format_args!("MDT {mdt} loses {lost_records} records"));
            self.report.rollbacks += 1;
            self.logs[mdt].crash(lost_records);
        }
    }

    /// Simulates an MDT crash that loses a deletion. The engine has already read the changelog record of the
    /// deletion, but the deletion is not on the MDT's disk yet.
    pub fn lose_deletion(&mut self) {
        let recent = self.deleted_files.keys().copied().find(|fid| self.can_revive(*fid));
        let Some((fid, inode)) = recent.and_then(|fid| self.deleted_files.remove_entry(&fid)) else {
            return;
        };
        let Some(link) = inode.first_link() else { return };
        let mdt = mdt_of(link.parent);
        if !self.scenario.scan_only
            && self.logs[mdt].records.last().is_some_and(|last| last.is_committed)
            && self.namespace.is_free(link)
        {
            self.note(format_args!("{fid} exists again"));
            self.report.revived += 1;
            self.ledger.changes += 1;
            self.ledger.revived.insert(fid);
            self.namespace.inodes.insert(fid, inode);
            self.crash_mdt(mdt, 1);
        }
    }

    fn repair(&mut self) {
        self.note(format_args!("repairs"));
        self.daemon.is_locked = false;
        self.daemon.paused_archive = None;
        self.daemon.has_broken_movers = false;
        self.unhealthy_osts = [false; 4];
        for mdt in 0..self.logs.len() {
            if !self.scenario.scan_only && self.logs[mdt].cleared.is_none() {
                self.logs[mdt].register();
                self.stop_engine();
            }
        }
    }

    fn stop_faults(&mut self) {
        self.note(format_args!("the faults stop"));
        self.has_faults = false;
        self.snapshot_bytes = None;
        self.clock_error_seconds = 0;
        self.repair();
        self.processes.retain(|process| *process == self.claimant);
        for fid in self.namespace.inodes.keys().copied().collect::<Vec<_>>() {
            self.namespace.close(fid);
        }
        // Log two records on each MDT. A reader that has never seen a record needs one record to notice a
        // gap, and two before it can clear the log.
        for mdt in [0, 0, 1, 1] {
            self.log(mdt, Change::ReadAgain(ROOT));
        }
    }
}
