//! Runs sequences of events that few seeds produce. The checker judges them like any other run.

use coordinatool_policy_core::file::{Attributes, FileType, Link};
use coordinatool_policy_core::ports::{Error, Result, Transaction};
use coordinatool_policy_core::purge::batch::BatchState;
use coordinatool_policy_core::{Fid, Step};

use super::checker::Watch;
use super::files::Inode;
use super::scenario::{NO_CAP, Owners, PolicyFile, Resource, Rule, Safeguards, Scenario, Watermark};
use super::site::{Site, Store};
use super::workers::Role;
use super::world::World;
use crate::file_system::{Name, ROOT};

/// Runs before each call of a port, and gets the name of that call. An error fails the call.
pub type Script = Box<dyn FnMut(&mut Site, &mut Watch, &str) -> Result<()>>;

const MINUTE_MS: u64 = 60_000;

const RULE: Rule = Rule {
    name: "scratch",
    owners: Owners::All,
    age: 600,
    notice: 600,
    quarantine: 1200,
    directory_age: 1800,
    ignore_ctime: true,
};

/// A site with changelogs and right clocks. The odds have no effect while it has a script.
const QUIET_SITE: Scenario = Scenario {
    turns: 0,
    files: 0,
    scan_only: false,
    has_local_indexes: false,
    loses_flags: false,
    is_mds_clock_ahead: false,
    restores_often: false,
    lacks_space: false,
    has_two_rules: false,
    watermark: None,
    interrupt_odds: 1,
    error_odds: 1,
    fault_odds: 1,
};

impl Site {
    pub(super) fn run_script(&mut self, watch: &mut Watch, call: &str) -> Result<()> {
        let Some(mut script) = self.script.take() else { return Ok(()) };
        let result = script(self, watch, call);
        self.script = Some(script);
        result
    }

    fn add(&mut self, parent: Fid, name: &str, file_type: FileType, uid: u32) -> Fid {
        let time = self.time();
        let attributes = Attributes {
            file_type,
            uid,
            permissions: 0o755,
            atime: time,
            mtime: time,
            ..Attributes::default()
        };
        self.create(Link { parent, name: name.into() }, Inode { attributes, ..Inode::default() })
    }

    fn add_file(&mut self) -> Fid {
        self.add(ROOT, "file", FileType::File, 1)
    }

    /// Reads a file by its FID, as a user still can during the quarantine.
    fn read_file(&mut self, fid: Fid) {
        self.advance_time(1000);
        let time = self.time();
        self.namespace.inodes.entry(fid).and_modify(|inode| inode.attributes.atime = time);
        self.record_use(fid);
    }

    fn restore_index_from(&mut self, backup: Store) {
        self.processes.clear();
        self.stores[0] = backup;
    }

    fn exists(&self, fid: Fid) -> bool {
        self.namespace.inodes.contains_key(&fid)
    }

    fn has_quarantined_batch(&self) -> bool {
        self.namespace.batches.values().any(|batch| batch.name.state == BatchState::Quarantined)
    }
}

impl World {
    /// Creates a site with approved rules and an empty root directory.
    fn scripted(scenario: Scenario, rules: &[Rule]) -> Self {
        let safeguards =
            Safeguards { has_temporary_exemption: false, max_files: NO_CAP, round_files: NO_CAP as usize };
        let policy_file = PolicyFile { rules: rules.to_vec(), safeguards, watermark: scenario.watermark };
        let world = Self::new(Site::without_files(1, scenario, policy_file, false));
        world.before_calls(|_, _, _| Ok(()));
        world.site().add(Fid::default(), "", FileType::Directory, 0);
        world.approve_rules();
        world
    }

    fn with_quarantined_file() -> (Self, Fid) {
        let world = Self::scripted(QUIET_SITE, &[RULE]);
        let fid = world.site().add_file();
        world.wait_until(Site::has_quarantined_batch);
        (world, fid)
    }

    fn before_calls(&self, script: impl FnMut(&mut Site, &mut Watch, &str) -> Result<()> + 'static) {
        self.site().script = Some(Box::new(script));
    }

    /// Gives these workers one step each in turn, until each has become idle.
    #[track_caller]
    fn work(&self, is_wanted: fn(Role) -> bool) {
        // In the second pass, the indexer applies what the reader has found in the first.
        for _ in 0..2 {
            let mut workers = self.living_workers();
            workers.retain(|worker| is_wanted(worker.role));
            while !workers.is_empty() {
                workers.retain(|worker| worker.step(self) == Step::Busy);
                self.site().advance_time(1);
            }
        }
        self.verdict().unwrap();
    }

    /// Lets time pass in one leap, and then lets all workers work.
    #[track_caller]
    fn wait_minutes(&self, minutes: u64) {
        self.site().advance_time(minutes * MINUTE_MS);
        self.work(|_| true);
    }

    #[track_caller]
    fn wait_until(&self, is_done: impl Fn(&Site) -> bool) {
        let deadline_ms = self.site().now_ms + 240 * MINUTE_MS;
        while !is_done(&self.site()) {
            assert!(self.site().now_ms < deadline_ms, "the awaited state is never reached");
            self.wait_minutes(6);
        }
    }
}

/// Ends the quarantine of a file several times. Each time, `event` comes before another read of that file.
fn before_each_read_of_the_last_check(event: fn(&mut Site, Fid)) {
    for position in 0.. {
        let (world, fid) = World::with_quarantined_file();
        let mut reads = 0;
        world.before_calls(move |site, _, call| {
            if matches!(call, "attributes" | "examine") {
                if reads == position {
                    event(site, fid);
                }
                reads += 1;
            }
            Ok(())
        });
        world.wait_until(|site| site.namespace.batches.is_empty());

        // The file is deleted once the check has no read left for the event to precede.
        if !world.site().exists(fid) {
            assert!(position >= 2, "the file has not survived an event before read {position}");
            return;
        }
    }
}

#[test]
fn a_pin_before_any_read_of_the_last_check_keeps_the_file() {
    before_each_read_of_the_last_check(|site, fid| {
        site.namespace.inodes.entry(fid).and_modify(|inode| inode.is_pinned = true);
    });
}

#[test]
fn a_use_before_any_read_of_the_last_check_keeps_the_file() {
    before_each_read_of_the_last_check(Site::read_file);
}

#[test]
fn a_file_that_is_undeleted_after_a_crash_gets_a_new_notice() {
    let world = World::scripted(QUIET_SITE, &[RULE]);
    let fid = world.site().add_file();

    // The engine crashes before it commits the step that has purged the file. The next one would continue the run at
    // once, so the first call of its runs fails for now.
    world.before_calls(|site, _, call| {
        if site.has_quarantined_batch() && site.claimant.number == 1 {
            site.processes.clear();
            return Err(Error::Index("the process has died".to_owned()));
        }
        if site.has_quarantined_batch() && call == "discard_drafts" {
            return Err(Error::Lustre("the MDT is busy".to_owned()));
        }
        Ok(())
    });
    world.wait_until(Site::has_quarantined_batch);

    // The file is back before the next engine runs its rule.
    world.work(|role| !role.is_runner());
    let record = world.site().active_store().database.deleted[&fid].clone();
    world.undelete(&record, b"file");
    world.work(|role| !role.is_runner());

    world.before_calls(|_, _, _| Ok(()));
    world.wait_minutes(6);
    assert!(world.site().namespace.inodes[&fid].has_link());
    world.settle().unwrap();
}

#[test]
fn a_file_that_an_interrupted_batch_has_caught_gets_a_new_notice_after_its_undelete() {
    let world = World::scripted(QUIET_SITE, &[RULE]);
    let fid = world.site().add_file();
    let notice_of = move |site: &Site| site.active_store().database.notices(&[fid]).remove(0);
    world.wait_until(|site| notice_of(site).is_some_and(|notice| notice.publication.is_some()));
    let notice = notice_of(&world.site());

    world.before_calls(move |site, _, call| {
        // The engine crashes when the file has both names.
        if site.namespace.inodes[&fid].names.len() == 2 && site.claimant.number == 1 {
            site.processes.clear();
            return Err(Error::Index("the process has died".to_owned()));
        }

        // When the next engine finishes the batch, the file is listed again, and its user has just deleted it.
        if call == "unprotect" && site.namespace.inodes[&fid].has_link() {
            let put_notices = notice.iter().cloned().collect();
            site.stores[0].database.apply(Transaction { put_notices, ..Transaction::default() });
            site.remove_name(fid, &Name::OfUser(Link { parent: ROOT, name: "file".into() }), false);
        }
        Ok(())
    });
    while !world.site().has_quarantined_batch() {
        assert!(world.site().now_ms < 480 * MINUTE_MS, "the batch is never finished");
        world.site().advance_time(10_000);
        for worker in world.living_workers() {
            worker.step(&world);
        }
    }
    let record = world.site().active_store().database.deleted[&fid].clone();
    world.before_calls(|_, _, _| Ok(()));
    world.undelete(&record, b"file");

    world.work(|_| true);
    assert!(world.site().namespace.inodes[&fid].has_link());
    world.settle().unwrap();
}

/// Ends the quarantine of a file that must survive, while Lustre has no space for the call `refused`.
fn end_quarantine_without_space(world: &World, fid: Fid, refused: &'static str) {
    world.before_calls(move |site, watch, call| {
        if call == refused { Err(site.refuse_for_lack_of_space(watch, &[fid])) } else { Ok(()) }
    });
    world.wait_until(|site| site.report.refused_calls > 0);
    assert!(world.site().namespace.is_stranded(fid));
}

#[test]
fn a_used_file_can_be_undeleted_if_lustre_refuses_its_name() {
    let (world, fid) = World::with_quarantined_file();
    world.site().read_file(fid);
    end_quarantine_without_space(&world, fid, "put_back");
}

#[test]
fn a_used_file_whose_name_is_taken_can_be_undeleted_if_lustre_refuses_a_new_batch() {
    let (world, fid) = World::with_quarantined_file();
    world.site().read_file(fid);
    world.site().add(ROOT, "file", FileType::Directory, 1);
    end_quarantine_without_space(&world, fid, "create_batch");
}

#[test]
fn a_used_file_can_be_undeleted_although_an_open_one_in_its_batch_has_failed() {
    let world = World::scripted(QUIET_SITE, &[RULE]);
    let used = world.site().add_file();
    let open = world.site().add(ROOT, "open", FileType::File, 1);
    world.wait_until(Site::has_quarantined_batch);
    world.site().read_file(used);
    world.site().open_or_close(open);

    // The open file gets a new name just when Lustre refuses its old one.
    let mut refusals = 0;
    world.before_calls(move |site, watch, call| {
        if call != "put_back" {
            return Ok(());
        }
        refusals += 1;
        if refusals == 2 {
            site.add_hard_link(open, Link { parent: ROOT, name: "new".into() });
        }
        Err(site.refuse_for_lack_of_space(watch, &[used]))
    });
    world.wait_until(|site| site.report.refused_calls >= 2);
    assert!(world.site().namespace.is_stranded(used));
}

#[test]
fn no_file_is_deleted_while_the_log_cannot_be_written() {
    let (world, fid) = World::with_quarantined_file();
    world.before_calls(|_, _, call| {
        if call == "log" { Err(Error::Lustre("the disk is full".to_owned())) } else { Ok(()) }
    });

    world.wait_until(|site| !site.has_quarantined_batch());
    assert!(world.site().exists(fid));
}

#[test]
fn a_notice_does_not_start_while_its_list_cannot_be_published() {
    let world = World::scripted(QUIET_SITE, &[RULE]);
    world.site().add_file();
    world.wait_until(|site| site.report.lists > 0);

    // The owner keeps the list that has only the first file.
    let unlisted = world.site().add(ROOT, "unlisted", FileType::File, 1);
    world.before_calls(|_, _, call| {
        if call == "publish" { Err(Error::Lustre("the disk is full".to_owned())) } else { Ok(()) }
    });

    (0..10).for_each(|_| world.wait_minutes(6));
    assert!(world.site().namespace.inodes[&unlisted].has_link());
}

#[test]
fn a_standby_with_a_longer_uptime_does_not_shorten_a_quarantine() {
    let world = World::scripted(Scenario { has_local_indexes: true, ..QUIET_SITE }, &[RULE]);
    world.wait_minutes(0);
    world.wait_minutes(600);

    world.start_engine(1);
    let fid = world.site().add_file();
    world.wait_until(Site::has_quarantined_batch);

    world.start_engine(0);
    world.wait_until(|site| !site.exists(fid));
}

#[test]
fn a_restored_index_with_a_longer_uptime_does_not_shorten_a_quarantine() {
    let world = World::scripted(QUIET_SITE, &[RULE]);
    world.wait_minutes(0);
    world.wait_minutes(6);
    let early_backup = world.site().stores[0].clone();
    world.wait_minutes(600);
    let late_backup = world.site().stores[0].clone();

    world.site().restore_index_from(early_backup);
    let fid = world.site().add_file();
    world.wait_until(Site::has_quarantined_batch);

    world.site().restore_index_from(late_backup);
    world.wait_until(|site| !site.exists(fid));
}

#[test]
fn a_parent_that_a_user_changes_during_the_run_is_not_removed() {
    let world = World::scripted(QUIET_SITE, &[RULE]);
    let top = world.site().add(ROOT, "top", FileType::Directory, 1);
    let parent = world.site().add(top, "parent", FileType::Directory, 1);
    let child = world.site().add(parent, "child", FileType::Directory, 1);

    // After the step that removes the child, a temporary file leaves the parent empty, but young.
    let mut has_happened = false;
    world.before_calls(move |site, _, call| {
        if call == "commit" && !site.exists(child) && !has_happened {
            has_happened = true;
            site.advance_time(1000);
            let file = site.add(parent, "temporary", FileType::File, 1);
            site.remove_name(file, &Name::OfUser(Link { parent, name: b"temporary".into() }), false);
        }
        Ok(())
    });

    world.wait_until(|site| !site.exists(child));
    assert!(world.site().exists(parent));
}

#[test]
fn two_rules_together_purge_only_the_excess_over_the_watermark() {
    let watermark = Some(Watermark { resource: Resource::Inodes, high: 7, low: 6 });
    let rules = [
        Rule { name: "first", owners: Owners::First, quarantine: 0, ..RULE },
        Rule { owners: Owners::Others, quarantine: 0, ..RULE },
    ];
    let world = World::scripted(Scenario { watermark, ..QUIET_SITE }, &rules);
    for number in 0..8 {
        world.site().add(ROOT, &format!("file{number}"), FileType::File, 1 + number % 2);
    }

    // The rules take turns, so both have measured the usage before either purges a file.
    world.wait_until(|site| site.report.purges > 0);
    assert_eq!(world.site().usage(Resource::Inodes), 6);
}
