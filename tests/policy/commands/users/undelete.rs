//! `ctool undelete` and `ctool find --deleted`.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, lchown, symlink};

use rustix::fs::{FlockOperation, flock};

use super::{ALICE, BOB, LoginNode, ROOT, start_bed};

/// Deletes files and trees, and waits until the engine has recorded their paths.
fn delete(node: &LoginNode<'_>, names: &[&str]) {
    for name in names {
        let path = node.site.path(name);
        if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }.unwrap();
    }
    wait_until_recorded(node, names);
}

fn wait_until_recorded(node: &LoginNode<'_>, names: &[&str]) {
    for name in names {
        node.site.bed.wait("the deletion is recorded", || {
            node.site.output(&format!("undelete -l {name}")).status.success()
        });
    }
}

#[test]
fn a_user_gets_a_tree_back_and_nobody_else_sees_it() {
    let Some((bed, munge)) = start_bed("users-undelete") else { return };
    let mut node = LoginNode::start(&bed, &munge, "");
    node.create(ALICE, &[("alice/run/", 0o755), ("alice/run/deep/", 0o550), ("alice/run/deep/data", 0o644)]);
    node.create(BOB, &[("alice/run/of-bob", 0o644)]);
    node.site.archive();
    let fid = node.site.fid("alice/run/deep/data");
    delete(&node, &["alice/run"]);

    assert_eq!(node.paths(ALICE, "find --deleted"), ["alice/run", "alice/run/deep", "alice/run/deep/data"]);
    assert_eq!(node.paths(BOB, "find --deleted"), ["alice/run/of-bob"]);
    assert_eq!(node.json(BOB, "du --deleted", 0)[0]["total"]["files"], 1);
    for options in ["--list", "--dry-run", "--to bob/stolen", ""] {
        let line = format!("undelete --no-wait {options}");
        node.assert_indistinguishable(BOB, &format!("{line} --fid {{}}"), &fid, "0x200000999:0x1:0x0");
        node.assert_indistinguishable(BOB, &format!("{line} alice/run/{{}}"), "deep", "absent");
    }

    // Bob cannot recreate Alice's directory, even for his own file.
    node.chmod("alice", 0o777);
    node.run(BOB, "undelete --no-wait alice/run", 1);
    assert!(!node.site.path("alice/run").exists());

    node.run(ALICE, "undelete --dry-run alice/run", 0);
    node.run(ALICE, "undelete --no-wait alice/run", 0);
    assert_eq!(node.site.read("alice/run/deep/data"), "alice/run/deep/data");
    let directory = node.site.path("alice/run/deep").metadata().unwrap();
    assert_eq!((directory.uid(), directory.mode() & 0o7777), (ALICE, 0o550));
    assert!(!node.site.path("alice/run/of-bob").exists());

    node.run(BOB, "undelete --no-wait alice/run/of-bob", 1);
    node.run(BOB, "undelete --no-wait alice/run/of-bob --to bob/back", 0);
    assert_eq!(node.site.read("bob/back"), "alice/run/of-bob");
    assert!(node.site.engine.process().log().contains(&format!("event=\"user_undelete\" uid={BOB}")));
}

#[test]
fn a_user_creates_nothing_where_the_kernel_would_refuse() {
    let Some((bed, munge)) = start_bed("users-targets") else { return };
    let node = LoginNode::start(&bed, &munge, "");
    node.create(ALICE, &[("alice/data", 0o644), ("alice/tree/", 0o755), ("alice/tree/data", 0o644)]);
    node.create(BOB, &[("bob/closed/", 0o700), ("bob/closed/secret/", 0o777)]);
    // This looks like a directory that an administrator's undelete has not finished.
    node.create(ROOT, &[("shared/", 0o1777), ("shared/unfinished/", 0o1700)]);
    symlink("../bob", node.site.path("alice/link")).unwrap();
    node.site.archive();
    let by_fid = format!(".lustre/fid/{}/new", node.site.fid("bob/closed/secret"));
    delete(&node, &["alice/data", "alice/tree"]);

    for source in ["alice/data", "alice/tree"] {
        for target in
            ["new", "bob/new", "alice/link/new", "alice/../bob/new", "bob/closed/secret/new", &by_fid]
        {
            for mode in ["--dry-run", ""] {
                assert_ne!(
                    node.result(ALICE, &format!("undelete --no-wait {mode} {source} --to {target}")).0,
                    0
                );
            }
            assert!(!node.site.path(target).exists(), "{target}");
        }
        let line = format!("undelete --no-wait {source} --to bob/closed/{{}}/new");
        node.assert_indistinguishable(ALICE, &line, "secret", "absent");
    }

    node.run(ALICE, "undelete --no-wait alice/tree --to shared/unfinished", 1);
    assert_eq!(node.site.path("shared/unfinished").metadata().unwrap().uid(), ROOT);
    node.run(ALICE, "undelete --no-wait alice/data --to shared/new", 0);
}

#[test]
fn a_user_gets_no_data_that_is_out_of_reach() {
    let Some((bed, munge)) = start_bed("users-reach") else { return };
    let node = LoginNode::start(&bed, &munge, "");
    node.create(BOB, &[("bob/project/", 0o777), ("bob/gone/", 0o700)]);
    node.create(ALICE, &[("bob/project/data", 0o644), ("bob/gone/data", 0o644), ("alice/given", 0o644)]);
    node.create(ALICE, &[("alice/old/", 0o755), ("alice/old/data", 0o644)]);
    fs::hard_link(node.site.path("alice/given"), node.site.path("alice/link")).unwrap();
    node.site.archive();
    let fids = ["bob/project/data", "bob/gone/data"].map(|name| node.site.fid(name));
    delete(&node, &["bob/project/data", "bob/gone", "alice/link", "alice/old/data"]);
    assert_eq!(node.paths(ALICE, "find --deleted"), ["alice/link", "alice/old/data", "bob/project/data"]);

    // Alice loses access to the project, and open directories take the names of both closed ones.
    node.chmod("bob/project", 0o700);
    fs::rename(node.site.path("bob/project"), node.site.path("bob/closed")).unwrap();
    node.create(ALICE, &[("bob/project/", 0o755), ("bob/gone/", 0o755)]);
    fs::rename(node.site.path("alice/old"), node.site.path("alice/renamed")).unwrap();
    assert_eq!(node.paths(ALICE, "find --deleted"), ["alice/link", "alice/old/data"]);
    for fid in fids {
        node.run(ALICE, &format!("undelete --no-wait --fid {fid} --to alice/copy"), 3);
    }

    lchown(node.site.path("alice/given"), Some(BOB), None).unwrap();
    node.run(ALICE, "undelete --no-wait alice/link", 1);
    lchown(node.site.path("alice/given"), Some(ALICE), None).unwrap();
    node.run(ALICE, "undelete --no-wait alice/link", 0);
}

#[test]
fn changes_of_owner_and_mode_that_the_index_has_missed_still_count() {
    let Some((bed, munge)) = start_bed("users-missed-changes") else { return };
    let mut node = LoginNode::start(&bed, &munge, "");
    node.create(ALICE, &[("alice/given", 0o644), ("alice/closed", 0o644)]);
    node.site.archive();

    node.site.engine.stop();
    lchown(node.site.path("alice/given"), Some(BOB), None).unwrap();
    node.chmod("alice/closed", 0o600);
    node.site.log_changes();
    for name in ["alice/given", "alice/closed"] {
        fs::remove_file(node.site.path(name)).unwrap();
    }
    node.site.engine.spawn();
    wait_until_recorded(&node, &["alice/given", "alice/closed"]);

    // The file is no longer Alice's, although the index has never seen another owner.
    assert_eq!(node.paths(ALICE, "find --deleted"), ["alice/closed"]);
    node.run(ALICE, "undelete --no-wait alice/given", 3);

    node.result(ALICE, "undelete --no-wait alice/closed");
    assert_eq!(node.site.path("alice/closed").metadata().unwrap().mode() & 0o777, 0o600);
}

#[test]
fn a_user_blocks_neither_other_users_nor_an_administrator() {
    let Some((bed, munge)) = start_bed("users-locks") else { return };
    let node = LoginNode::start(&bed, &munge, "");
    node.create(ALICE, &[("alice/data", 0o644)]);
    node.create(BOB, &[("bob/first", 0o644), ("bob/second", 0o644)]);
    node.site.archive();
    delete(&node, &["alice/data", "bob/first", "bob/second"]);

    // These are the locks of an undelete of Alice in the middle of a batch.
    let lock = |name: &str, operation| {
        let file = File::create(node.site.path(".coordinatool-policy").join(name)).unwrap();
        flock(&file, operation).map(|()| file).ok()
    };
    let _of_alice = lock(&format!("undelete-{ALICE}.lock"), FlockOperation::LockExclusive);
    let batch = lock("undelete-batches.lock", FlockOperation::LockShared);
    node.run(ALICE, "undelete --no-wait alice/data", 1);
    node.run(BOB, "undelete --no-wait bob/first", 0);

    // An administrator waits for that batch, and no other one starts.
    let mut of_root = node.site.command("undelete --no-wait alice/data").spawn().unwrap();
    bed.wait("the administrator waits", || {
        lock("undelete-gate.lock", FlockOperation::NonBlockingLockShared).is_none()
    });
    node.run(BOB, "undelete --no-wait bob/second", 1);
    assert!(!node.site.path("alice/data").exists());
    drop(batch);
    assert!(of_root.wait().unwrap().success());
    node.run(BOB, "undelete --no-wait bob/second", 0);
}

#[test]
fn an_undelete_can_be_completed_after_a_stop_of_the_engine() {
    let Some((bed, munge)) = start_bed("users-stop") else { return };
    let mut node = LoginNode::start(&bed, &munge, "");
    node.create(ALICE, &[("alice/tree/", 0o755)]);
    let names: Vec<String> = (0..50).map(|number| format!("alice/tree/{number}/")).collect();
    node.create(ALICE, &names.iter().map(|name| (name.as_str(), 0o755)).collect::<Vec<_>>());
    node.site.archive();
    delete(&node, &["alice/tree"]);

    // systemd would kill a process that outlives the engine.
    let mut undelete = node.command(ALICE, "undelete --no-wait alice/tree").spawn().unwrap();
    bed.wait("the undelete has begun", || node.site.path("alice/tree").exists());
    node.site.engine.stop();
    assert_eq!(node.running_commands(), 0);
    undelete.wait().unwrap();

    node.site.engine.spawn();
    node.site.engine.wait_scanned();
    node.result(ALICE, "undelete --no-wait alice/tree");
    assert!(names.iter().all(|name| node.site.path(name).metadata().unwrap().uid() == ALICE));
}
