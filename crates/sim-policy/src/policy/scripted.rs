//! Runs sequences of events that few seeds produce. The checker judges them like any other run.

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::deleted::Evidence;
use coordinatool_policy_core::documents::Cursor;
use coordinatool_policy_core::file::{ArchiveId, Attributes, FileType, Link};
use coordinatool_policy_core::ports::Change;
use coordinatool_sim_common::lustre_version::LustreVersion;
use coordinatool_sim_common::rng::Rng;

use super::changelog::Log;
use super::scenario::{Placement, Rules, Scenario};
use super::site::Site;
use super::workers::Role;
use super::world::World;
use crate::file_system::{Inode, ROOT, mdt_of};

const GRACE_SECONDS: u64 = 200;

fn is_any(_: Role) -> bool {
    true
}

fn is_no_rule(role: Role) -> bool {
    !matches!(role, Role::Runner { .. })
}

impl World {
    /// Creates a site without random faults, whose index has one archived file.
    fn with_archived_file() -> (Self, Fid) {
        let rng = &mut Rng::stream(1, "scripted");
        // The second changelog reader keeps the records in the logs, so that an MDT can lose them.
        let scenario = Scenario {
            scan_only: false,
            has_other_reader: true,
            ..Scenario::generate(LustreVersion::V2_15, rng)
        };
        let rules = Rules {
            every: 5,
            release_age: 86_400,
            grace: GRACE_SECONDS,
            placement: Placement::None,
            migrate_hsm_allowed: true,
            ..Rules::generate(rng, &scenario)
        };
        let mut site = Site::without_files(1, scenario, rules, false);
        site.has_faults = false;
        site.catalogs.is_enabled = false;
        site.logs.iter_mut().for_each(Log::register);

        let time = site.time();
        let attributes = Attributes {
            file_type: FileType::File,
            size: 100,
            permissions: 0o644,
            project: Some(0),
            atime: time,
            mtime: time,
            ..Attributes::default()
        };
        let mut inode = Inode { attributes, ..Inode::default() };
        inode.add_mirror(0);
        let fid = site.create(Link { parent: ROOT, name: b"file".into() }, inode);
        site.store_copy(fid, ArchiveId(1));

        let world = Self::new(site).unwrap();
        world.enable_rules();
        world.work_for(20, is_any);
        (world, fid)
    }

    /// Lets time pass while these workers work. Both MDTs keep logging records.
    #[track_caller]
    fn work_for(&self, seconds: u64, is_wanted: fn(Role) -> bool) {
        let mut workers = self.living_workers();
        workers.retain(|worker| is_wanted(worker.role));
        for _ in 0..seconds / 5 {
            self.site().now_ms += 5000;
            (0..2).for_each(|mdt| self.site().log(mdt, Change::ReadAgain(ROOT)));
            for worker in &workers {
                self.run_until_idle(worker).unwrap();
            }
        }
    }

    /// Creates directories in the root until one is on this MDT.
    fn create_directory(&self, mdt: usize) -> Fid {
        let mut site = self.site();
        loop {
            let name = format!("directory{}", site.namespace.inodes.len()).into_bytes();
            let attributes = Attributes { file_type: FileType::Directory, ..Attributes::default() };
            let fid = site.create(Link { parent: ROOT, name }, Inode { attributes, ..Inode::default() });
            if mdt_of(fid) == mdt {
                return fid;
            }
        }
    }

    fn move_to(&self, fid: Fid, parent: Fid, name: &str) {
        let link = self.site().namespace.first_link(fid).unwrap().clone();
        self.site().rename_to(fid, &link, Link { parent, name: name.into() });
    }

    fn delete(&self, fid: Fid) {
        let link = self.site().namespace.first_link(fid).unwrap().clone();
        self.site().remove_tree(fid, &link);
    }

    /// Deletes a file, and lets the MDT lose the deletion after the indexer has recorded it. In the end, the
    /// index has both a row and a record of the file.
    fn delete_and_revive(&self, fid: Fid) {
        self.delete(fid);
        self.work_for(60, is_no_rule);
        self.site().lose_deletion();
        self.work_for(60, is_no_rule);

        let database = &self.site().database;
        assert!(database.rows.contains_key(&fid) && database.deleted.contains_key(&fid));
    }

    fn undelete_file(&self, fid: Fid) {
        let record = self.site().database.deleted[&fid].clone();
        self.undelete(&record, Some(b"undeleted"));
        self.verdict().unwrap();
    }
}

#[test]
fn a_clock_that_jumps_across_a_restart_does_not_shorten_the_grace_period() {
    let (world, fid) = World::with_archived_file();
    world.delete(fid);
    world.work_for(60, is_any);

    world.site().stop_engine();
    world.site().clock_error_seconds = 7200;

    world.work_for(2 * GRACE_SECONDS, is_any);
    assert_eq!(world.site().report.removes, 1);
}

#[test]
fn the_grace_period_starts_again_after_a_deletion_that_the_mdt_has_lost() {
    let (world, fid) = World::with_archived_file();
    world.delete_and_revive(fid);
    world.delete(fid);

    world.work_for(2 * GRACE_SECONDS, is_any);
    assert_eq!(world.site().report.removes, 1);
}

#[test]
fn a_file_that_returns_without_a_changelog_gap_is_indexed_again() {
    let (world, fid) = World::with_archived_file();
    world.delete(fid);
    world.work_for(60, is_no_rule);

    let inode = world.site().deleted_files.remove(&fid).unwrap();
    world.site().namespace.inodes.insert(fid, inode);
    world.site().ledger.revived.insert(fid);
    world.work_for(2 * GRACE_SECONDS, is_any);

    let site = world.site();
    assert!(site.database.rows.contains_key(&fid) && site.copies.contains_key(&fid));
}

#[test]
fn undelete_leaves_the_copy_to_a_file_that_has_moved_after_a_lost_deletion() {
    let (world, fid) = World::with_archived_file();
    world.delete_and_revive(fid);
    world.site().move_to_other_mdt(fid);

    world.undelete_file(fid);
    assert!(world.site().copies.contains_key(&fid));
}

#[test]
fn undelete_leaves_the_copy_to_a_moved_file_before_the_index_shows_the_lost_deletion() {
    let is_reader = |role| matches!(role, Role::Reader { .. });
    for seconds_of_reading in [0, 10] {
        let (world, fid) = World::with_archived_file();
        world.delete(fid);
        world.work_for(60, is_no_rule);
        world.site().lose_deletion();
        world.site().move_to_other_mdt(fid);
        world.work_for(seconds_of_reading, is_reader);

        world.undelete_file(fid);
        assert!(world.site().copies.contains_key(&fid));
    }
}

#[test]
fn undelete_works_again_after_the_scan_that_follows_a_gap() {
    let (world, fid) = World::with_archived_file();
    world.delete(fid);
    world.work_for(60, is_no_rule);
    (0..2).for_each(|mdt| world.site().logs[mdt].crash(1));
    world.work_for(60, is_no_rule);

    world.undelete_file(fid);
    assert!(!world.site().copies.contains_key(&fid));
}

#[test]
fn a_reader_notices_a_purge_just_after_a_gap() {
    let (world, _) = World::with_archived_file();
    let workers = world.living_workers();
    let reader = workers.iter().find(|worker| matches!(worker.role, Role::Reader { mdt: 0 })).unwrap();
    let gaps = || {
        let document = world.site().database.documents[&Cursor::key(MdtIndex(0))].clone();
        serde_json::from_str::<Cursor>(&document).unwrap().gap_count
    };

    world.site().logs[0].crash(1);
    world.site().log(0, Change::ReadAgain(ROOT));
    reader.step(&world);
    let gaps_after_crash = gaps();

    world.site().log(0, Change::ReadAgain(ROOT));
    world.site().logs[0].records.clear();
    (0..2).for_each(|_| world.run_until_idle(reader).unwrap());
    assert!(gaps() > gaps_after_crash);
}

#[test]
fn undelete_does_not_restore_a_mode_that_was_changed_just_before_the_deletion() {
    let (world, fid) = World::with_archived_file();
    world.site().update_as(Change::AccessChanged(fid), |inode| inode.attributes.permissions = 0o600);
    world.delete(fid);
    world.work_for(60, is_no_rule);

    world.undelete_file(fid);
    assert_eq!(world.site().report.undeletes, 1);
}

#[test]
fn the_last_path_does_not_rest_on_a_rename_that_has_overtaken_an_earlier_one() {
    let (world, fid) = World::with_archived_file();
    let directory = world.create_directory(0);
    let on_second_mdt = world.create_directory(1);
    world.move_to(directory, on_second_mdt, "first");
    world.move_to(fid, directory, "file");
    world.work_for(20, is_no_rule);

    // The indexer makes the first pass of its search for the path, and the readers allow the second.
    let is_reader = |role| matches!(role, Role::Reader { .. });
    world.delete(fid);
    world.work_for(10, is_reader);
    world.work_for(10, |role| role == Role::Indexer);
    world.work_for(20, is_reader);

    // Each rename is logged by the MDT of the new parent. Only the later one is read before the second pass.
    world.move_to(directory, on_second_mdt, "second");
    world.move_to(directory, ROOT, "third");
    world.work_for(10, |role| role == Role::Reader { mdt: 0 });
    world.work_for(10, |role| role == Role::Indexer);

    world.work_for(60, is_no_rule);
    assert_eq!(world.site().database.deleted[&fid].evidence, Evidence::PathProven);
}

#[test]
fn a_deleted_hard_link_is_not_taken_for_the_last_name() {
    let (world, fid) = World::with_archived_file();
    let hard_link = Link { parent: ROOT, name: b"link".into() };
    world.site().add_hard_link(fid, hard_link.clone());
    world.work_for(20, is_no_rule);

    // The search for the path of the hard link has had its first pass, and the readers allow the second.
    let is_reader = |role| matches!(role, Role::Reader { .. });
    world.site().remove_tree(fid, &hard_link);
    world.work_for(10, is_reader);
    world.work_for(10, |role| role == Role::Indexer);
    world.site().log(0, Change::ReadAgain(fid));
    world.work_for(20, is_reader);

    // The indexer finds the file gone before the unlink of its last name has been read.
    world.delete(fid);
    world.work_for(10, |role| role == Role::Indexer);
    assert_eq!(world.site().database.deleted[&fid].evidence, Evidence::Pending);

    world.work_for(60, is_no_rule);
    let record = world.site().database.deleted[&fid].clone();
    assert_eq!((record.evidence, record.path), (Evidence::PathProven, Some(b"file".to_vec())));
}

#[test]
fn a_hard_link_of_a_revived_file_does_not_prove_its_deletion() {
    let (world, fid) = World::with_archived_file();
    let is_reader = |role| matches!(role, Role::Reader { .. });
    world.delete(fid);
    world.work_for(10, is_reader);
    world.work_for(10, |role| role == Role::Indexer);

    world.work_for(10, is_reader);
    world.site().lose_deletion();
    world.work_for(20, is_reader);
    let hard_link = Link { parent: ROOT, name: b"link".into() };
    world.site().add_hard_link(fid, hard_link.clone());
    world.site().remove_tree(fid, &hard_link);
    world.work_for(20, is_reader);

    world.work_for(60, is_no_rule);
    assert_eq!(world.site().database.deleted[&fid].evidence, Evidence::Unproven);
}
