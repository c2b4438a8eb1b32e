//! A recovery from an archive of `lhsmtool_posix`.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};

use harness::policy::Engine;
use harness::{Daemon, MoverSettings, Settings};
use rustix::fs::{XattrFlags, getxattr, setxattr};

use super::{Site, USER, attributes_below, copies_in, start_testbed};

#[test]
fn the_shadow_tree_and_the_copies_give_paths_and_attributes() {
    let Some(bed) = start_testbed("recover-lhsmtool") else { return };
    let root = bed.directory().join("lhsmtool");
    for (number, path, owner) in
        [(1, Some("home/a/f"), USER), (2, Some("home/b/g"), USER + 1), (3, None, USER)]
    {
        let copy = harness::copy_path(&root, &format!("0x200000401:{number:#x}:0x0"));
        fs::create_dir_all(copy.parent().unwrap()).unwrap();
        fs::write(&copy, format!("file {number}")).unwrap();
        chown(&copy, Some(owner), Some(owner)).unwrap();
        fs::set_permissions(&copy, Permissions::from_mode(0o4750)).unwrap();
        for name in ["user.color", "trusted.hsm"] {
            setxattr(&copy, name, b"blue", XattrFlags::empty()).unwrap();
        }

        if let Some(link) = path.map(|path| root.join("shadow").join(path)) {
            fs::create_dir_all(link.parent().unwrap()).unwrap();
            symlink(&copy, link).unwrap();
        }
    }
    let archive = root.display().to_string();
    let copies = copies_in(&archive);

    let site = Site::successor(&bed, &[&archive]);
    let (summary, listed) = site.recover(&format!("--from {archive} ."), 1);
    assert_eq!(summary["created"]["files"], 3);
    assert_eq!(listed.keys().collect::<Vec<_>>(), ["home", "lost+found.catalog/0x200000401:0x3:0x0.unnamed"]);

    let access =
        |name: &str| site.path(name).metadata().map(|stat| (stat.uid(), stat.mode() & 0o7777)).unwrap();
    assert_eq!(["home", "home/a", "home/a/f"].map(access), [(0, 0o700), (USER, 0o700), (USER, 0o750)]);
    assert_eq!(getxattr(site.path("home/a/f"), "user.color", &mut [0; 8]), Ok(4));
    assert_eq!(site.read("home/b/g"), "file 2");
    site.release("home/b/g");
    assert_eq!(site.read("home/b/g"), "file 2");
    assert_eq!(site.read("lost+found.catalog/0x200000401:0x3:0x0.unnamed"), "file 3");

    site.rewrite_and_archive("home/a/f", "changed");
    site.delete_and_remove("home/a/f");
    assert_eq!(copies_in(&archive), copies);
    assert!(!root.join(".coordinatool").exists());
}

#[test]
fn an_archive_that_the_new_file_system_would_write_to_is_refused() {
    let Some(bed) = start_testbed("recover-shared-archive") else { return };
    let root = bed.directory().join("lhsmtool");
    let copy = harness::copy_path(&root, "0x200000401:0x1:0x0");
    fs::create_dir_all(copy.parent().unwrap()).unwrap();
    fs::write(copy, "data").unwrap();

    bed.configure(&Settings::new().line(format!("destination 1 {}", root.display())));
    let engine = Engine::new(&bed, "policy", "");
    let output = engine.command("ctool").args(["recover", "--from"]).arg(&root).arg(bed.mount(0)).output();
    assert_eq!(output.unwrap().status.code(), Some(2));
    assert!(attributes_below(bed.mount(0)).is_empty());
}

#[test]
fn files_get_their_own_bytes_although_the_new_file_system_has_adopted_the_old_archive() {
    let Some(bed) = start_testbed("recover-adopted-archive") else { return };
    let root = bed.directory().join("lhsmtool");
    let probe = bed.mount(0).join("probe");
    fs::write(&probe, "").unwrap();
    let fid = bed.lustre().fids(&[probe]).remove(0);
    let sequence = fid.trim_start_matches('[').split(':').next().unwrap();

    // The outputs of one job have the same size and mtime, and the FIDs that the new files will get.
    fs::create_dir_all(root.join("shadow")).unwrap();
    for number in 1..=20 {
        let copy = harness::copy_path(&root, &format!("{sequence}:{number:#x}:0x0"));
        fs::create_dir_all(copy.parent().unwrap()).unwrap();
        fs::write(&copy, format!("rank-{number:02}")).unwrap();
        fs::File::open(&copy).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        symlink(&copy, root.join(format!("shadow/{number}"))).unwrap();
    }

    // The mover is given the archive on its command line, where the command does not see it.
    let unadopted = bed.directory().join("backup");
    assert!(std::process::Command::new("cp").arg("-a").args([&root, &unadopted]).status().unwrap().success());
    let settings = Settings::new().line(format!("old_destination 1 {}", unadopted.display()));
    let _daemon = Daemon::start(&bed, &settings);
    let engine = Engine::new(&bed, "policy", "");
    let output =
        engine.command("ctool").args(["recover", "--from"]).arg(&unadopted).arg(bed.mount(0)).output();
    assert!(output.unwrap().status.success());

    let mover = MoverSettings::new(&bed, "mover", 1).native().root(&root).archives(&[1]);
    harness::native_mover::run(&bed, &mover, &["--adopt"]).unwrap();
    let _mover = mover.start(&bed);
    for number in 1..=20 {
        let content = bed.lustre().read(&bed.mount(0).join(number.to_string())).finish_text().unwrap();
        assert_eq!(content, format!("rank-{number:02}"));
    }
}
