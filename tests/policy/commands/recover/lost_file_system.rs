//! A new file system gets the files of a lost one.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use coordinatool_archive::posix::MARKER;
use harness::s3::S3Server;
use harness::{MoverSettings, Settings, Testbed};
use rustix::fs::{CWD, FileType, Mode, XattrFlags, getxattr, mknodat, setxattr};
use rustix::process::Signal;

use super::{CATALOGS, Site, USER, archive_of, attributes_below, copies_in, start_testbed};
use crate::commands::last_state::{ACCESS_ACL, acl_for, xattr};

fn create_mixed_tree(site: &Site<'_>) {
    site.write(&[
        ("home/a/data", "data"),
        ("home/a/empty", ""),
        ("proj/mesh", "mesh"),
        ("proj/notes", "notes"),
    ]);
    fs::create_dir(site.path("proj/void")).unwrap();
    fs::hard_link(site.path("proj/mesh"), site.path("home/a/mesh")).unwrap();
    symlink("/etc/passwd", site.path("home/a/link")).unwrap();
    mknodat(CWD, site.path("home/a/fifo"), FileType::Fifo, Mode::RUSR, 0).unwrap();
    setxattr(site.path("home/a/data"), "user.color", b"blue", XattrFlags::empty()).unwrap();
    setxattr(site.path("home/a/fifo"), ACCESS_ACL, &acl_for(USER + 2), XattrFlags::empty()).unwrap();

    for name in ["home/a", "home/a/data", "home/a/empty", "home/a/link", "home/a/fifo"] {
        lchown(site.path(name), Some(USER), Some(USER + 1)).unwrap();
    }
    for (name, mode) in [("home/a", 0o750), ("proj", 0o2775), ("home/a/data", 0o640)] {
        fs::set_permissions(site.path(name), Permissions::from_mode(mode)).unwrap();
        let long_ago = SystemTime::UNIX_EPOCH + Duration::from_secs(mode.into());
        File::open(site.path(name)).unwrap().set_modified(long_ago).unwrap();
    }
}

#[test]
fn the_tree_comes_back_and_its_use_leaves_the_old_archive_unchanged() {
    let Some(lost) = start_testbed("recover-lost") else { return };
    let site = Site::start(&lost, CATALOGS);
    create_mixed_tree(&site);
    site.archive_with_catalog();
    drop(site);
    let archive = archive_of(&lost);
    let old_copies = copies_in(&archive);

    let bed = Testbed::start("recover-new");
    let site = Site::successor(&bed, &[&archive]);
    let (predicted, _) = site.recover(&format!("--dry-run --from {archive} ."), 0);
    assert!(attributes_below(bed.mount(0)).is_empty());

    // The hard link joins the subtree that came first.
    site.recover(&format!("--from {archive} --path proj ."), 0);
    assert!(!site.path("home").exists());
    let (summary, _) = site.recover(&format!("--from {archive} ."), 0);
    assert_eq!((&predicted["created"]["files"], &summary["present"]["files"]), (&6.into(), &1.into()));
    assert_eq!(attributes_below(bed.mount(0)), attributes_below(lost.mount(0)));
    assert_eq!(site.fid("proj/mesh"), site.fid("home/a/mesh"));
    assert_eq!(getxattr(site.path("home/a/data"), "user.color", &mut [0; 8]), Ok(4));
    assert_eq!(xattr(&site.path("home/a/fifo"), ACCESS_ACL), Some(acl_for(USER + 2)));
    site.run("copy verify --checksum home proj", 0);

    assert_eq!(site.read("home/a/data"), "data");
    site.release("home/a/data");
    assert_eq!(site.read("home/a/data"), "data");
    site.rewrite_and_archive("proj/notes", "NOTES");
    site.release("proj/notes");
    assert_eq!(site.read("proj/notes"), "NOTES");
    site.delete_and_remove("proj/notes");
    site.write(&[("new/one", "1"), ("new/two", "2")]);
    site.archive();

    // A recovered file can be undeleted, although it has no copy of its own.
    fs::remove_file(site.path("home/a/data")).unwrap();
    site.run("undelete home/a/data", 0);
    assert_eq!(site.read("home/a/data"), "data");
    site.delete_and_remove("home/a/data");
    assert_eq!(copies_in(&archive), old_copies);
}

#[test]
fn directories_return_to_their_mdts_although_the_new_file_system_spreads_them() {
    let Some(lost) = start_testbed("recover-mdts-lost") else { return };
    let placement = [("a", 0), ("a/same", 0), ("a/other", 1), ("b", 1), ("b/same", 1), ("b/same/back", 0)];
    let site = Site::start(&lost, CATALOGS);
    for (name, mdt) in placement {
        lost.lustre().make_directory(name, mdt);
        site.write(&[(&format!("{name}/file"), name)]);
    }
    site.archive_with_catalog();
    drop(site);

    // The `struct lmv_user_md` of a new file system: one stripe on any MDT, in turn for three levels.
    let bed = Testbed::start("recover-mdts-new");
    let striping = [0x0cd3_0cd0, 1, u32::MAX, 0, 0, 0x03ff, 0, 0, 0, 0, 0, 0].map(u32::to_le_bytes).concat();
    setxattr(bed.mount(0), "trusted.dmv", &striping, XattrFlags::empty()).unwrap();
    let site = Site::successor(&bed, &[&archive_of(&lost)]);
    let mdt_of =
        |name: &str| lustre_sim::mdt::mdt_index_of(site.fid(name).parse().unwrap()).unwrap() as usize;
    site.write(&[("plain/one/file", ""), ("plain/two/file", "")]);
    assert_ne!(mdt_of("plain/one"), mdt_of("plain/two"));

    site.recover(&format!("--from {} recovered", archive_of(&lost)), 0);
    for (name, mdt) in placement {
        let directory = format!("recovered/{name}");
        assert_eq!([mdt_of(&directory), mdt_of(&format!("{directory}/file"))], [mdt; 2], "{name}");
    }
}

#[test]
fn a_recovered_file_system_can_be_lost_again() {
    let Some(first) = start_testbed("recover-first") else { return };
    let site = Site::start(&first, CATALOGS);
    site.write(&[("untouched", "first"), ("rewritten", "first")]);
    site.archive_with_catalog();
    drop(site);

    let second = Testbed::start("recover-second");
    let site = Site::successor(&second, &[&archive_of(&first)]);
    site.recover(&format!("--from {} .", archive_of(&first)), 0);
    site.rewrite_and_archive("rewritten", "later");
    site.archive_with_catalog();
    drop(site);

    let third = Testbed::start("recover-third");
    let site = Site::successor(&third, &[&archive_of(&first), &archive_of(&second)]);
    site.recover(&format!("--from {} .", archive_of(&second)), 0);
    assert_eq!([site.read("untouched"), site.read("rewritten")], ["first", "later"]);

    // The first archive has the tree from before the first loss.
    let warning = site.run(&format!("recover --from {} --dry-run earlier", archive_of(&first)), 1);
    assert!(warning.contains(&archive_of(&second)), "{warning}");
}

#[test]
fn files_without_their_last_version_are_listed() {
    let Some(lost) = start_testbed("recover-versions-lost") else { return };
    let mut site = Site::start(&lost, CATALOGS);
    site.write(&[("dirty", "old"), ("later", "old"), ("vanished", "old"), ("x.tmp", "never archived")]);
    site.archive();
    site.write(&[("dirty", "changed")]);
    site.wait_until_dirty("dirty");
    site.run("policy scan --wait --timeout 2m", 0);
    let catalog = site.engine.wait_for_catalogs();
    site.engine.stop();
    site.rewrite_and_archive("later", "after the catalog");
    fs::remove_file(site.copy_path(1, &site.fid("vanished"))).unwrap();
    drop(site);

    let archive = archive_of(&lost);
    let bed = Testbed::start("recover-versions-new");
    let site = Site::successor(&bed, &[&archive]);
    let (_, listed) = site.recover(&format!("--from {archive} latest"), 1);
    assert_eq!(listed["latest/dirty"]["shortcomings"][0], "older_version");
    assert_eq!(listed["latest/later"]["shortcomings"][0], "newer_version");
    for name in ["latest/vanished", "latest/x.tmp"] {
        assert!(listed[name]["reason"] == "no_copy" && !site.path(name).exists());
    }
    assert_eq!([site.read("latest/dirty"), site.read("latest/later")], ["old", "after the catalog"]);

    // The version of the catalog is in the trash.
    let catalogs = site.json_lines(&format!("recover --list --from {archive} ."), 0);
    assert!(catalogs.iter().any(|line| line["catalog"] == catalog));
    site.recover(&format!("--from {archive} --catalog {catalog} --path later earlier"), 0);
    assert_eq!(site.read("earlier/later"), "old");
    site.run(&format!("recover --from {archive} --path typo other"), 3);
    assert!(!site.path("other").exists());
}

/// Returns a `struct lov_user_md_v1` for one stripe without an object.
fn released_layout() -> Vec<u8> {
    [0x0bd1_0bd0, 0x8000_0001, 0, 0, 0, 0, 0, 0xffff_0001].map(u32::to_le_bytes).concat()
}

#[test]
fn the_files_of_a_large_directory_inherit_their_layout_and_can_be_restored_meanwhile() {
    let Some(lost) = start_testbed("recover-layout-lost") else { return };
    let site = Site::start(&lost, CATALOGS);
    site.write(&[("d/1", "one"), ("d/2", "two"), ("d/3", "three")]);
    site.archive_with_catalog();
    fs::remove_file(format!("{}.lov", site.copy_path(1, &site.fid("d/1")).display())).unwrap();
    drop(site);

    let bed = Testbed::start("recover-layout-new");
    let site = Site::successor(&bed, &[&archive_of(&lost)]);
    site.recover(&format!("--from {} .", archive_of(&lost)), 0);
    let count =
        |name: &str| bed.lustre().client().calls().unwrap().iter().filter(|call| call.name == name).count();
    assert_eq!([count("IMPORT"), count("LOV_SETEA")], [3, 0]);
    assert_eq!(xattr(&site.path("d"), "trusted.lov"), None);

    // Without a stored layout, the temporary file of the restore inherits the directory's.
    let layouts_set = count("SET_LAYOUT");
    setxattr(site.path("d"), "trusted.lov", &released_layout(), XattrFlags::empty()).unwrap();
    assert_eq!(site.read("d/1"), "one");
    assert_eq!(count("SET_LAYOUT"), layouts_set + 1);
}

#[test]
fn killed_runs_leave_nothing_behind_and_nothing_is_overwritten() {
    let Some(lost) = start_testbed("recover-kill-lost") else { return };
    let site = Site::start(&lost, CATALOGS);
    let names: Vec<_> = (0..60).map(|number| format!("t/{}/{number}", number % 3)).collect();
    for name in &names {
        site.write(&[(name, name)]);
    }
    site.write(&[("mine", "old"), ("linked/f", "old"), ("foreign/f", "old"), ("closed/f", "old")]);
    fs::set_permissions(site.path("closed"), Permissions::from_mode(0o700)).unwrap();
    site.archive_with_catalog();
    drop(site);

    let archive = archive_of(&lost);
    let bed = Testbed::start("recover-kill-new");
    let site = Site::successor(&bed, &[&archive]);
    site.write(&[("mine", "new"), ("elsewhere/keep", ""), ("foreign/keep", ""), ("closed/keep", "")]);
    symlink("elsewhere", site.path("linked")).unwrap();
    chown(site.path("foreign"), Some(USER), None).unwrap();

    let created =
        || (0..3).map(|n| site.path(&format!("t/{n}")).read_dir().map_or(0, Iterator::count)).sum::<usize>();
    for threshold in [1, 20, 40] {
        let mut run = site.command(&format!("recover --threads 2 --from {archive} .")).spawn().unwrap();
        while threshold > created() && run.try_wait().unwrap().is_none() {
            std::thread::sleep(Duration::from_millis(1));
        }
        run.kill().unwrap();
        run.wait().unwrap();
    }

    // A killed run can leave the released layout as the default of the directory that it was filling.
    let default_layout = |name: &str| xattr(&site.path(name), "trusted.lov");
    setxattr(site.path("t/0"), "trusted.lov", &released_layout(), XattrFlags::empty()).unwrap();

    // A run with another catalog has left this placeholder.
    File::create(site.path("stray")).unwrap().set_permissions(Permissions::from_mode(0o1600)).unwrap();
    let (_, listed) = site.recover(&format!("--from {archive} ."), 1);
    assert!(!site.path("stray").exists());
    assert_eq!(["t/0", "t/1", "t/2"].map(default_layout), [None, None, None]);
    assert_eq!(attributes_below(&site.path("t")), attributes_below(&lost.mount(0).join("t")));
    assert_eq!(site.path("t").metadata().unwrap().mode(), lost.mount(0).join("t").metadata().unwrap().mode());
    site.run("file restore --recursive --wait t", 0);
    assert!(names.iter().all(|name| fs::read_to_string(site.path(name)).unwrap() == *name));

    let reasons = ["mine", "linked", "foreign"].map(|name| listed[name]["reason"].as_str().unwrap());
    assert_eq!(reasons, ["name_in_use", "name_in_use", "other_owner"]);
    assert_eq!(listed["closed"]["shortcomings"][0], "other_access");
    assert_eq!(site.read("mine"), "new");
    assert!(!site.path("elsewhere/f").exists() && !site.path("foreign/f").exists());
}

#[test]
fn a_damaged_copy_with_a_later_mtime_does_not_pass_for_a_later_version() {
    let Some(lost) = start_testbed("recover-bad-copy-lost") else { return };
    let roots = ["destination1", "destination2"].map(|name| lost.directory().join(name));
    let mut settings = Settings::new();
    for root in &roots {
        fs::create_dir_all(root.join(MARKER)).unwrap();
        settings = settings.line(format!("destination 1 {}", root.display()));
    }
    let site = Site::with_destinations(&lost, &settings, CATALOGS);
    site.write(&[
        ("replaced", "good"),
        ("cut", "good"),
        ("cut twice", "good"),
        ("only in the second", "good"),
    ]);
    site.archive_with_catalog();

    let replace = |destination, name, content| {
        let copy = site.copy_path(destination, &site.fid(name));
        fs::remove_file(&copy).unwrap();
        fs::write(&copy, content).unwrap();
        File::open(copy).unwrap().set_modified(SystemTime::now() + Duration::from_secs(60)).unwrap();
    };
    fs::remove_file(site.copy_path(1, &site.fid("only in the second"))).unwrap();
    replace(1, "replaced", "evil");
    replace(1, "cut", "go");
    replace(1, "cut twice", "go");
    fs::remove_file(site.copy_path(2, &site.fid("cut twice"))).unwrap();
    drop(site);

    let bed = Testbed::start("recover-bad-copy-new");
    let [first, second] = roots.map(|root| root.display().to_string());
    let site = Site::successor(&bed, &[&first, &second]);

    // With the first destination alone, the files would get bad copies for good.
    fs::rename(&second, format!("{second}.away")).unwrap();
    site.run(&format!("recover --from {first} ."), 1);
    assert!(attributes_below(bed.mount(0)).is_empty());
    fs::rename(format!("{second}.away"), &second).unwrap();

    let (_, listed) = site.recover(&format!("--from {first} ."), 1);
    assert_eq!(listed.keys().collect::<Vec<_>>(), ["cut twice"]);
    assert_eq!(listed["cut twice"]["shortcomings"][0], "unverified_copy");
    assert_eq!([site.read("replaced"), site.read("cut")], ["good", "good"]);

    // Without a catalog, the second destination also supplies files and their records.
    site.recover(&format!("--from {first} --without-catalog copies"), 0);
    for name in ["copies/replaced", "copies/cut", "copies/only in the second"] {
        assert_eq!(site.read(name), "good");
    }
}

#[test]
fn a_damaged_catalog_gives_way_to_an_earlier_one() {
    let Some(lost) = start_testbed("recover-damaged-lost") else { return };
    let site = Site::start(&lost, CATALOGS);
    site.write(&[("file", "data")]);
    site.archive_with_catalog();
    site.write(&[("later", "")]);
    site.engine.wait_for_catalogs();
    drop(site);

    let archive = archive_of(&lost);
    let bed = Testbed::start("recover-damaged-new");
    let site = Site::successor(&bed, &[&archive]);
    let latest = site.json(&format!("recover --list --from {archive} ."), 0)["catalog"].take();
    let manifest = format!(".coordinatool/catalog/manifests/{}.json.gz", latest.as_str().unwrap());
    fs::write(Path::new(&archive).join(manifest), "damaged").unwrap();

    assert_ne!(site.json(&format!("recover --from {archive} ."), 1)["catalog"], latest);
    assert_eq!(site.read("file"), "data");
}

#[test]
fn files_come_back_from_a_bucket_with_and_without_its_catalog() {
    let Some(lost) = start_testbed("recover-s3-lost") else { return };
    let Some(server) = S3Server::start(lost.directory()) else { return };
    let url = server.url("old");
    let site =
        Site::with_destinations(&lost, &Settings::new().line(format!("destination 1 {url}")), CATALOGS);
    site.write(&[("d/a name", "data")]);
    site.archive_with_catalog();
    drop(site);
    let old_keys = server.keys("old");

    let bed = Testbed::start("recover-s3-new");
    let site = Site::successor(&bed, &[&url]);
    site.recover(&format!("--from {url} with"), 0);
    site.recover(&format!("--from {url} --without-catalog without"), 0);
    for name in ["with/d/a name", "without/d/a name"] {
        assert_eq!(site.read(name), "data");
        site.delete_and_remove(name);
    }
    assert_eq!(server.keys("old"), old_keys);
}

#[test]
fn the_catalog_also_brings_back_the_files_of_another_copytool() {
    let Some(lost) = start_testbed("recover-mixed-lost") else { return };
    let site = Site::start(&lost, CATALOGS);
    site.write(&[("ours", "by our mover")]);
    site.archive();

    // The archive of `lhsmtool_posix` has no id. Under one FID, it has a copy that the catalog does not describe.
    let other = lost.directory().join("lhsmtool");
    let copytool = MoverSettings::new(&lost, "other", 2).archives(&[3]).root(&other).start(&lost);
    site.write(&[("theirs", "by another copytool"), ("doubtful", "cataloged")]);
    site.run("file archive --wait --archive 3 theirs doubtful", 0);
    drop(copytool);
    for (name, content, age) in [("theirs", "by another copytool", 0), ("doubtful", "different", 60)] {
        let copy = harness::copy_path(&other, &site.fid(name));
        fs::create_dir_all(copy.parent().unwrap()).unwrap();
        fs::write(&copy, content).unwrap();
        let mtime = site.path(name).metadata().unwrap().modified().unwrap() - Duration::from_secs(age);
        File::open(&copy).unwrap().set_modified(mtime).unwrap();
    }
    site.engine.wait_for_catalogs();
    drop(site);

    let bed = Testbed::start("recover-mixed-new");
    let archive = archive_of(&lost);
    let settings = add_archive(add_archive(Settings::new(), &bed, 1, Path::new(&archive)), &bed, 3, &other);
    let site = Site::with_destinations(&bed, &settings, CATALOGS);
    let (_, listed) = site.recover(&format!("--from {archive} ."), 1);
    assert_eq!(listed.keys().collect::<Vec<_>>(), ["doubtful"]);
    assert_eq!(listed["doubtful"]["shortcomings"][0], "unverified_copy");
    assert_eq!([site.read("ours"), site.read("theirs")], ["by our mover", "by another copytool"]);
}

#[test]
fn undelete_returns_the_copy_that_a_recovered_file_got_while_the_engine_was_behind() {
    let Some(lost) = start_testbed("recover-undelete-lost") else { return };
    let site = Site::start(&lost, CATALOGS);
    site.write(&[("same", "step 1"), ("longer", "step 1")]);
    site.archive_with_catalog();
    drop(site);

    let bed = Testbed::start("recover-undelete-new");
    let mut site = Site::successor(&bed, &[&archive_of(&lost)]);
    site.recover(&format!("--from {} .", archive_of(&lost)), 0);
    site.run(&format!("copy verify --hsm-root {} same", archive_of(&bed)), 1);
    site.run("policy scan --wait --timeout 2m", 0);

    let changes = [("same", "step 2"), ("longer", "step 2, longer")];
    site.engine.process().signal(Signal::STOP);
    for (name, content) in changes {
        site.rewrite_and_archive(name, content);
        fs::remove_file(site.path(name)).unwrap();
    }
    site.engine.process().signal(Signal::CONT);

    for (name, content) in changes {
        site.wait_until_deleted(name);
        // The index lacks the last version, so the command warns that the copy may be an older one.
        assert!(site.run(&format!("undelete {name}"), 1).contains("may differ"));
        assert_eq!(site.read(name), content);
    }
}

/// The files of archive 2 are newer than the catalogs in the destination of archive 1.
#[test]
fn all_destinations_of_the_file_system_are_used() {
    let Some(lost) = start_testbed("recover-destinations-lost") else { return };
    let site = Site::start(&lost, CATALOGS);
    site.write(&[("one", "1")]);
    site.archive_with_catalog();
    let outdated = lost.directory().join("outdated");
    assert!(Command::new("cp").arg("-a").arg(archive_of(&lost)).arg(&outdated).status().unwrap().success());
    site.write(&[("two", "2")]);
    site.run("file archive --wait --archive 2 two", 0);
    site.engine.wait_for_catalogs();
    drop(site);

    let bed = Testbed::start("recover-destinations-new");
    let mut settings = Settings::new();
    for (id, old) in [(1, outdated.clone()), (2, lost.directory().join("destination2"))] {
        settings = add_archive(settings, &bed, id, &old);
    }
    let site = Site::with_destinations(&bed, &settings, CATALOGS);
    for (option, target) in [("", "cataloged"), ("--without-catalog", "copied")] {
        site.recover(&format!("--from {} {option} {target}", outdated.display()), 0);
        assert_eq!(["one", "two"].map(|name| site.read(&format!("{target}/{name}"))), ["1", "2"]);
    }
}

#[test]
fn a_file_that_has_moved_to_another_archive_after_the_catalog_is_recovered() {
    let Some(lost) = start_testbed("recover-moved-lost") else { return };
    let (old, settings) = two_archives(&lost);
    let site = Site::with_destinations(&lost, &settings, CATALOGS);
    site.write(&[("file", "data")]);
    site.run("file archive --wait --archive 1 file", 0);
    site.engine.wait_for_catalogs();

    let [from, to] = old.each_ref().map(|archive| harness::copy_path(archive, &site.fid("file")));
    drop(site);
    fs::create_dir_all(to.parent().unwrap()).unwrap();
    fs::rename(from, to).unwrap();

    let bed = Testbed::start("recover-moved-new");
    let settings =
        (1..).zip(&old).fold(Settings::new(), |settings, (id, old)| add_archive(settings, &bed, id, old));
    let site = Site::with_destinations(&bed, &settings, CATALOGS);
    site.recover(&format!("--from {} .", old[0].display()), 0);
    assert_eq!(site.read("file"), "data");
}

#[test]
fn a_stale_copy_in_the_first_archive_does_not_hide_the_later_one() {
    let Some(lost) = start_testbed("recover-stale-lost") else { return };
    let (old, settings) = two_archives(&lost);
    let mut site = Site::with_destinations(&lost, &settings, CATALOGS);
    site.write(&[("file", "old data")]);
    site.run("file archive --wait --archive 1 file", 0);
    site.engine.wait_for_catalogs();
    site.engine.stop();

    site.write(&[("file", "the new data")]);
    crate::tiers::lfs(&lost, "hsm_set --dirty --archive-id 2 file");
    site.run("file archive --wait --archive 2 file", 0);
    drop(site);

    let bed = Testbed::start("recover-stale-new");
    let settings =
        (1..).zip(&old).fold(Settings::new(), |settings, (id, old)| add_archive(settings, &bed, id, old));
    let site = Site::with_destinations(&bed, &settings, CATALOGS);
    site.recover(&format!("--from {} .", old[0].display()), 0);
    assert_eq!(site.read("file"), "the new data");
}

fn two_archives(bed: &Testbed) -> ([PathBuf; 2], Settings) {
    let directories = [1, 2].map(|id| bed.directory().join(format!("destination{id}")));
    let mut settings = Settings::new();
    for (id, directory) in (1..).zip(&directories) {
        fs::create_dir_all(directory.join(MARKER)).unwrap();
        settings = settings.line(format!("destination {id} {}", directory.display()));
    }
    (directories, settings)
}

fn add_archive(settings: Settings, bed: &Testbed, id: u32, old: &Path) -> Settings {
    let new = bed.directory().join(format!("destination{id}"));
    fs::create_dir_all(new.join(MARKER)).unwrap();
    settings
        .line(format!("old_destination {id} {}", old.display()))
        .line(format!("destination {id} {}", new.display()))
}

#[test]
fn a_later_copy_without_a_checksum_is_not_taken_on_trust() {
    let Some(lost) = start_testbed("recover-cut-lost") else { return };
    let site = Site::start(&lost, CATALOGS);
    let other = lost.directory().join("lhsmtool");
    let copytool = MoverSettings::new(&lost, "other", 2).archives(&[3]).root(&other).start(&lost);
    site.write(&[("file", "the whole content")]);
    site.run("file archive --wait --archive 3 file", 0);
    drop(copytool);
    site.engine.wait_for_catalogs();

    // An interrupted `cp` has left this copy in the archive of our mover.
    let copy = harness::copy_path(Path::new(&archive_of(&lost)), &site.fid("file"));
    let mtime = site.path("file").metadata().unwrap().modified().unwrap() + Duration::from_secs(60);
    drop(site);
    fs::create_dir_all(copy.parent().unwrap()).unwrap();
    fs::write(&copy, "the whole").unwrap();
    File::open(&copy).unwrap().set_modified(mtime).unwrap();

    let bed = Testbed::start("recover-cut-new");
    let archive = archive_of(&lost);
    let settings = add_archive(Settings::new(), &bed, 3, Path::new(&archive));
    let site = Site::with_destinations(&bed, &settings, CATALOGS);
    let (_, listed) = site.recover(&format!("--from {archive} ."), 1);
    assert_eq!(listed["file"]["shortcomings"][1], "unverified_copy");
}

#[test]
fn without_a_catalog_a_copy_that_was_changed_in_the_archive_is_listed() {
    let Some(lost) = start_testbed("recover-changed-lost") else { return };
    let site = Site::start(&lost, "catalog_interval: never");
    site.write(&[("intact", "good data"), ("changed", "good data")]);
    site.archive();

    // A file system that stores whole seconds makes damage look like the work of `lhsmtool_posix`.
    let archive = archive_of(&lost);
    let copy = harness::copy_path(Path::new(&archive), &site.fid("changed"));
    drop(site);
    fs::write(&copy, "evil data").unwrap();
    File::open(&copy).unwrap().set_modified(std::time::UNIX_EPOCH + Duration::from_secs(1 << 31)).unwrap();

    let bed = Testbed::start("recover-changed-new");
    let (_, listed) = Site::successor(&bed, &[&archive]).recover(&format!("--from {archive} ."), 1);
    assert_eq!(listed.keys().collect::<Vec<_>>(), ["changed"]);
    assert_eq!(listed["changed"]["shortcomings"][0], "unverified_copy");
}
