//! `ctool find` and `ctool du`.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::path::Path;

use super::{ALICE, BOB, LoginNode, MASK, OTHERS, OWNER, OWNING_GROUP, ROOT, USER, set_acl, start_bed};

/// Alice may not learn any name that contains `secret`.
fn create_tree(node: &LoginNode<'_>) {
    node.create(ALICE, &[("alice/own", 0o600), ("alice/closed/", 0o700), ("alice/closed/diary", 0o644)]);
    node.create(ROOT, &[("homes/", 0o711)]);
    node.create(ALICE, &[("homes/news/", 0o700), ("homes/news/thesis", 0o600)]);
    node.create(
        BOB,
        &[
            ("bob/public", 0o600),
            ("bob/closed/", 0o700),
            ("bob/closed/secret", 0o644),
            ("bob/closed/secret-open/", 0o755),
            ("bob/closed/secret-open/file", 0o644),
            ("bob/unlisted/", 0o711),
            ("bob/unlisted/secret", 0o644),
            ("bob/unlisted/told/", 0o755),
            ("bob/unlisted/told/file", 0o644),
            ("bob/unsearchable/", 0o744),
            ("bob/unsearchable/secret", 0o644),
            ("bob/granted/", 0o700),
            ("bob/granted/shared", 0o644),
            ("bob/denied/", 0o755),
            ("bob/denied/secret", 0o644),
        ],
    );
    node.create(ALICE, &[("bob/closed/secret-of-alice", 0o644)]);
    for (name, alice, others) in [("bob/granted", 5, 0), ("bob/denied", 0, 5)] {
        let acl =
            [(OWNER, 7, 0), (USER, alice, ALICE), (OWNING_GROUP, 0, 0), (MASK, 5, 0), (OTHERS, others, 0)];
        set_acl(&node.site.path(name), &acl);
    }
    symlink("../bob/closed", node.site.path("alice/link")).unwrap();
    node.site.run("policy scan --wait --timeout 2m", 0);
}

#[test]
fn users_find_and_count_what_they_could_list_themselves() {
    let Some((bed, munge)) = start_bed("users-find") else { return };
    let node = LoginNode::start(&bed, &munge, "");
    create_tree(&node);

    // `-size` makes `find` read the attributes, which needs the permission to search.
    for user in [ALICE, BOB] {
        let mut find = node.program(user, Path::new("/usr/bin/find"));
        let listed = find.args(["alice", "bob", "-type", "f", "-size", "+0"]).output().unwrap().stdout;
        let mut expected: Vec<&str> = str::from_utf8(&listed).unwrap().lines().collect();
        if user == ALICE {
            expected.push("homes/news/thesis");
        }
        expected.sort_unstable();

        assert_eq!(node.paths(user, "find 'type == file'"), expected);
        assert_eq!(node.paths(user, "find 'type == file and last_access < 1d'"), expected);
        let total = &node.json(user, "du --by user", 0)[0]["total"];
        assert_eq!(total["files"], expected.len());
        assert_eq!(total["bytes"], expected.concat().len());
    }
    assert_eq!(node.paths(ALICE, "find bob/unlisted/told 'type == file'"), ["bob/unlisted/told/file"]);

    let has_warning = |line| !node.command(ALICE, line).output().unwrap().stderr.is_empty();
    assert!(has_warning("du bob/unlisted") && !has_warning("du bob/granted"));

    let name = OsStr::from_bytes(b"\xff\x1b");
    fs::create_dir(node.site.path("alice").join(name)).unwrap();
    node.site.run("policy scan --wait --timeout 2m", 0);
    let output = node.command(ALICE, "find -0").arg(Path::new("alice").join(name)).output().unwrap();
    assert!(output.stdout.ends_with(b"/scratch/alice/\xff\x1b\0"), "{output:?}");
}

#[test]
fn no_path_or_condition_reveals_a_hidden_name() {
    let Some((bed, munge)) = start_bed("users-oracles") else { return };
    let node = LoginNode::start(&bed, &munge, "");
    create_tree(&node);
    fs::hard_link(node.site.path("alice/own"), node.site.path("bob/closed/secret-link")).unwrap();
    node.site.run("policy scan --wait --timeout 2m", 0);

    for command in ["find", "du", "find --deleted", "undelete --no-wait", "undelete --no-wait --list"] {
        for directory in ["bob/closed", "alice/link", "alice/../bob/closed", "bob/denied", "bob/unsearchable"]
        {
            node.assert_indistinguishable(ALICE, &format!("{command} {directory}/{{}}"), "secret", "absent");
        }
        node.assert_indistinguishable(
            ALICE,
            &format!("{command} bob/closed/{{}}/file"),
            "secret-open",
            "absent",
        );

        let fid = node.site.fid("bob/closed/secret-open");
        let (_, text) = node.result(ALICE, &format!("{command} .lustre/fid/{fid}/"));
        assert!(!text.contains("file\n"), "{text}");
    }
    for condition in
        ["name == \"{}*\"", "path under \"bob/closed/{}-open\"", "links > 1 and name == \"{}-link\""]
    {
        node.assert_indistinguishable(ALICE, &format!("find '{condition}'"), "secret", "absent");
    }
    node.run(ALICE, "find 'xattr.trusted.link == \"*secret*\"'", 2);
    node.run(ALICE, "du --history --by user", 2);
    for line in ["find", "find -l alice/link/", "du bob", "du --largest 100", "du --csv", "find 'links > 1'"]
    {
        assert!(!node.result(ALICE, line).1.contains("secret"));
    }
}

#[test]
fn an_outdated_index_reveals_nothing() {
    let Some((bed, munge)) = start_bed("users-outdated") else { return };
    let node = LoginNode::start(&bed, &munge, "changelog_user: none\n");
    create_tree(&node);
    node.create(ALICE, &[("alice/decoy/", 0o755)]);
    node.create(
        BOB,
        &[
            ("alice/of-bob/", 0o700),
            ("alice/of-bob/secret", 0o644),
            ("bob/late/", 0o755),
            ("bob/late/secret", 0o644),
        ],
    );
    node.site.run("policy scan --wait --timeout 2m", 0);
    assert_eq!(node.paths(ALICE, "find 'name == \"secret*\"'"), ["bob/late/secret"]);

    // Bob closes one directory, and empties another before he opens it.
    node.chmod("bob/late", 0o700);
    fs::remove_file(node.site.path("bob/unsearchable/secret")).unwrap();
    node.chmod("bob/unsearchable", 0o755);
    // Alice puts a directory of her own in the place of Bob's.
    fs::rename(node.site.path("alice/of-bob"), node.site.path("alice/aside")).unwrap();
    fs::rename(node.site.path("alice/decoy"), node.site.path("alice/of-bob")).unwrap();

    assert_eq!(node.paths(ALICE, "find 'name == \"secret*\"'"), [""; 0]);
    assert!(node.site.run("find", 0).contains("bob/unsearchable/secret"), "the index must be outdated");
}
