//! `ctool file list`, `restore --dry-run`, `explain` and `cancel`.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;

use harness::json;

use super::{ALICE, BOB, LoginNode, start_bed};

pub(super) fn release(node: &LoginNode<'_>, arguments: &str) {
    node.site.archive();
    node.site.run(&format!("file release {arguments}"), 0);
}

#[test]
fn a_user_sees_what_is_offline_without_any_service() {
    let Some((bed, mut munge)) = start_bed("users-list") else { return };
    let node = LoginNode::start(&bed, &munge, "");
    node.create(
        ALICE,
        &[("alice/a", 0o600), ("alice/b", 0o600), ("alice/sub/", 0o700), ("alice/sub/c", 0o600)],
    );
    release(&node, "alice/a alice/sub/c");
    fs::hard_link(node.site.path("alice/a"), node.site.path("alice/sub/same")).unwrap();
    munge.process.kill();
    let requests = bed.lustre().ledger().len();

    assert_eq!(node.paths(ALICE, "file list alice"), ["alice/a", "alice/b"]);
    assert_eq!(node.paths(ALICE, "file list -r --offline alice"), ["alice/a", "alice/sub/c"]);
    let summary = &node.json(ALICE, "file list -r --summary alice", 0)[0]["summary"];
    assert_eq!(summary["offline"], json!({"files": 2, "bytes": 18}));
    assert_eq!(summary["states"]["archived"], json!({"files": 1, "bytes": 7}));
    node.run(ALICE, "file list -r alice", 0);
    assert_eq!(node.json(BOB, "file list -r alice", 1)[0]["summary"]["total"]["files"], 0);

    let plan = &node.json(ALICE, "file restore --dry-run -r alice", 0)[0];
    assert_eq!(plan["archives"], json!([{"archive_id": 1, "files": 2, "bytes": 18}]));
    assert_eq!(plan["already"], 1);
    node.run(ALICE, "file restore --dry-run --wait -r alice absent", 1);
    assert_eq!(bed.lustre().ledger().len(), requests);
}

#[test]
fn users_explain_what_they_may_open_and_cancel_what_they_own() {
    let Some((bed, munge)) = start_bed("users-cancel") else { return };
    let node = LoginNode::start(&bed, &munge, "");
    node.create(
        BOB,
        &[
            ("bob/public", 0o666),
            ("bob/private", 0o600),
            ("bob/closed/", 0o700),
            ("bob/closed/secret", 0o644),
        ],
    );
    symlink("../bob/closed", node.site.path("alice/link")).unwrap();
    release(&node, "-r bob");
    node.create(BOB, &[("bob/new", 0o644)]);

    node.site.run("hsm lock", 0);
    node.run(BOB, "file restore --data tag=secret -r bob", 0);
    node.site.run("file archive bob/new", 0);
    node.site._daemon.wait_known(4);
    let waiting = || harness::known(&node.site._daemon.status());

    let report = &node.json(ALICE, "file explain bob/public", 0)[0][0];
    assert_eq!(report["requests"][0]["reasons"][0]["kind"], "locked");
    assert!(
        !report.to_string().contains("secret")
            && node.site.run("file explain bob/public", 0).contains("secret")
    );
    let latin1_name = node.site.path("bob").join(OsStr::from_bytes(b"caf\xe9"));
    fs::hard_link(node.site.path("bob/public"), &latin1_name).unwrap();
    for mut command in [node.command(ALICE, "file explain"), node.site.command("file explain")] {
        let output = command.arg(&latin1_name).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    fs::remove_file(latin1_name).unwrap();

    node.run(ALICE, "file explain bob/public bob/private", 1);
    let fid = node.site.fid("bob/closed/secret");
    node.run(ALICE, &format!("file explain {fid}"), 2);

    for verb in ["explain", "cancel"] {
        for directory in ["bob/closed", "alice/link"] {
            node.assert_indistinguishable(
                ALICE,
                &format!("file {verb} {directory}/{{}}"),
                "secret",
                "absent",
            );
        }
        node.run(ALICE, &format!("file {verb} .lustre/fid/{}", fid), 1);
    }
    node.run(ALICE, "file cancel bob/public", 1);
    node.run(BOB, "file cancel bob/new", 3);
    assert_eq!(waiting(), 4);

    assert_eq!(node.json(BOB, "file cancel bob/public bob/private", 0)[0]["cancelled"], 2);
    assert_eq!(node.json(BOB, "file cancel bob/public", 3)[0]["without_restore"], 1);
    assert_eq!(waiting(), 2);
    assert!(node.site._daemon.log().contains(&format!("event=\"user_cancel\" uid={BOB}")));

    // Root cancels through the daemon's API, not through the port for users.
    node.site.run("file cancel -r bob", 0);
    assert_eq!(waiting(), 1);
}
