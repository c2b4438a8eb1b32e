//! `ctool find --purge`, `ctool du --purge`, and `ctool undelete` from the quarantine.

use std::fs::{File, FileTimes};
use std::os::unix::fs::{MetadataExt, lchown};
use std::time::{Duration, SystemTime};

use harness::{Munge, Testbed};

use super::{ALICE, BOB, LoginNode, start_bed};

const FILES: [(u32, &str); 4] =
    [(ALICE, "alice/old"), (ALICE, "bob/closed/secret"), (ALICE, "bob/unlisted/told/old"), (BOB, "bob/old")];

/// Starts a site whose purge rule has announced `FILES`.
fn announce<'a>(bed: &'a Testbed, munge: &Munge, keys: &str) -> LoginNode<'a> {
    let rule = format!(
        "  - {{name: scratch, action: purge, age: 30d, ignore_ctime: true, every: 1d, {keys}, \
         limits: {{max_share: 100%}}}}\n"
    );
    let node = LoginNode::start(bed, munge, &rule);
    node.create(BOB, &[("bob/closed/", 0o700), ("bob/unlisted/", 0o711), ("bob/unlisted/told/", 0o777)]);
    node.create(ALICE, &[("alice/new", 0o644)]);

    let long_ago = SystemTime::now() - Duration::from_secs(40 * 86_400);
    for (owner, name) in FILES {
        node.create(owner, &[(name, 0o644)]);
        let times = FileTimes::new().set_accessed(long_ago).set_modified(long_ago);
        File::open(node.site.path(name)).unwrap().set_times(times).unwrap();
    }
    node.site.run("policy scan --wait --timeout 2m", 0);
    node.site.engine.enable("scratch");
    node.site.engine.run("scratch");
    node
}

#[test]
fn users_see_their_own_purge_list_without_hidden_paths() {
    let Some((bed, munge)) = start_bed("users-purge-list") else { return };
    let node = announce(&bed, &munge, "notice: 14d");

    let listed = node.json(ALICE, "find --purge", 0);
    let in_13_days = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() + 13 * 86_400;
    assert_eq!(listed.len(), 3);
    assert!(listed.iter().all(|file| file["uid"] == ALICE && file["due"].as_u64() > Some(in_13_days)));
    assert_eq!(node.paths(ALICE, "find --purge"), ["alice/old"]);
    assert_eq!(node.paths(ALICE, "find --purge bob/unlisted/told"), ["bob/unlisted/told/old"]);
    assert_eq!(node.paths(BOB, "find --purge"), ["bob/old"]);
    assert_eq!(node.json(ALICE, "du --purge", 0)[0]["total"]["files"], 3);
    assert_eq!(node.json(ALICE, "du --purge bob", 0)[0]["total"]["files"], 0);

    for line in ["find --purge -l", "du --purge", "find --purge 'last_access > 30d'"] {
        assert!(!node.run(ALICE, line, 0).contains("closed"));
    }
    node.assert_indistinguishable(ALICE, "find --purge 'name == \"{}\"'", "secret", "absent");
    node.assert_indistinguishable(ALICE, "find --purge bob/closed/{}", "secret", "absent");

    assert_eq!(node.site.json_lines("find --purge", 0).len(), FILES.len());
    assert_eq!(node.site.json("du --purge bob 'name == \"old\"'", 0)["total"]["files"], 2);

    // The purge deletes all names of a file, so the file is found under each.
    std::fs::hard_link(node.site.path("bob/closed/secret"), node.site.path("alice/link")).unwrap();
    node.site.run("policy scan --wait --timeout 2m", 0);
    assert_eq!(node.paths(ALICE, "find --purge alice"), ["alice/link", "alice/old"]);
    assert_eq!(node.site.json_lines("find --purge bob/closed", 0).len(), 1);
}

#[test]
fn users_take_only_their_own_files_out_of_the_quarantine() {
    let Some((bed, munge)) = start_bed("users-quarantine") else { return };
    let node = announce(&bed, &munge, "notice: 1s, quarantine: 7d");
    let [own, hidden, _, of_bob] = FILES.map(|(_, name)| node.site.fid(name));
    bed.wait("the files are in the quarantine", || {
        node.site.engine.run("scratch");
        FILES.iter().all(|(_, name)| !node.site.path(name).exists())
    });
    for (_, name) in FILES {
        bed.wait("the purge is recorded", || {
            node.site.output(&format!("undelete -l {name}")).status.success()
        });
    }

    node.run(ALICE, &format!("undelete --no-wait --fid {hidden} --to alice/taken"), 3);
    node.run(BOB, &format!("undelete --no-wait --fid {own} --to bob/taken"), 3);
    node.run(ALICE, "undelete --no-wait alice/old --to bob/planted", 1);
    node.run(ALICE, "undelete --no-wait alice", 0);
    assert_eq!((node.site.fid("alice/old"), node.site.read("alice/old")), (own, "alice/old".to_owned()));
    assert_eq!(node.site.path("alice/old").metadata().unwrap().uid(), ALICE);

    // The file in the quarantine decides, and not its record.
    lchown(node.site.path(&format!(".lustre/fid/{of_bob}")), Some(ALICE), None).unwrap();
    assert_ne!(node.result(BOB, "undelete --no-wait bob/old").0, 0);
    assert!(!node.site.path("bob/old").exists());
}
