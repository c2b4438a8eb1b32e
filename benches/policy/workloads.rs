//! The measurements on an index of synthetic files.

use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::Step;
use coordinatool_policy_core::config::{self, NoAccounts};
use coordinatool_policy_core::decision::Decider;
use coordinatool_policy_core::ports::{Change, Index, Queue, Transaction};
use coordinatool_policy_core::reader::Reader;
use coordinatool_policy_core::runner::candidate_queue::CandidateQueue;
use coordinatool_policy_core::runner::selection::Selection;
use coordinatool_policy_index::PassQueue;
use harness::Random;

use crate::changelog::{BATCH_RECORDS, Generated};
use crate::engine::Engine;
use crate::measure::measure;
use crate::synthetic::{NOW, Node, Synthetic};

const REFRESHED_FILES: u32 = 100_000;
const DRAINED_BATCHES: u64 = 30;
const EXEMPTION_COUNTS: [u32; 3] = [0, 2, 2000];
const CROWD_MDTS: u32 = 8;
const CROWD_RULES: usize = 100;
/// The same polling interval as in the engine.
const TURN_POLL_INTERVAL: Duration = Duration::from_millis(100);

const RULES: [(&str, &str); 3] = [
    ("select: archive", "action: archive, quiet: 1h"),
    ("select: release by size and age", "action: release, when: size > 1GiB and last_access > 30d"),
    (
        "select: release by path",
        r#"action: release, when: 'last_access > 1d and not path under "project-0001"'"#,
    ),
];

pub fn select(engine: &Engine, rows: u64) {
    for (name, rule) in RULES {
        measure(name, "rows", || {
            select_candidates(engine, rule);
            rows
        });
    }

    for count in EXEMPTION_COUNTS {
        let rule = purge_rule(count);
        measure(&format!("select: purge with {count} exemptions"), "rows", || {
            select_candidates(engine, &rule);
            rows
        });
    }
}

/// Every fourth exemption names an owner, and the others a directory. Nearly all files match none.
fn purge_rule(exemption_count: u32) -> String {
    let exemption = |number: u32| match number % 4 {
        0 => format!("{{when: owner == {}}}", 30_000 + number),
        _ => format!(r#"{{when: 'path under "project-{:04}/keep-{number}"'}}"#, number % 100),
    };
    let exemptions: Vec<_> = (0..exemption_count).map(exemption).collect();
    format!("action: purge, age: 1d, exemptions: [{}]", exemptions.join(", "))
}

pub fn refresh(engine: &Engine, files: &Synthetic, random: &mut Random) {
    let run = |name: &str, changed: Vec<Node>, before_each_batch: &dyn Fn()| {
        let changes: Vec<_> = changed.iter().map(|file| Change::ReadAgain(file.fid())).collect();
        let mut transaction = Transaction::default();
        transaction.enqueue(Queue::Changes, &changes);
        engine.index.commit(&transaction).unwrap();
        before_each_batch();
        measure(name, "files", || {
            engine.index_while(files, |step| {
                before_each_batch();
                step == Step::Busy
            })
        });
    };
    let mut scattered = || (0..REFRESHED_FILES).map(|_| files.any_file(random)).collect();
    run(
        "refresh: the newest files",
        (files.files - REFRESHED_FILES..files.files).map(Node::File).collect(),
        &|| (),
    );
    run("refresh: scattered", scattered(), &|| ());
    if engine.server.is_none() {
        run("refresh: scattered, index not in memory", scattered(), &|| engine.evict());
        engine.preload();
    }
}

pub fn drain(engine: &Engine, files: &Synthetic) {
    measure("changelog", "records", || read_changelog(engine, files, 0));
    measure("changelog, beside a busy indexer", "records", || {
        thread::scope(|scope| {
            let reader = scope.spawn(|| read_changelog(engine, files, 0));
            engine.index_while(files, |_| !reader.is_finished());
            reader.join().unwrap()
        })
    });
}

pub fn crowd(engine: &Engine, files: &Synthetic, rows: u64) {
    measure("100 rules, 8 changelogs and the indexer", "rows", || {
        let passes = PassQueue::default();
        // Each rule keeps its candidates to the end, as if its run took long.
        let runs = Mutex::new(Vec::new());
        thread::scope(|scope| {
            for (_, rule) in RULES.iter().cycle().take(CROWD_RULES) {
                scope.spawn(|| {
                    let ticket = passes.join();
                    while !ticket.has_turn() {
                        thread::sleep(TURN_POLL_INTERVAL);
                    }
                    let candidates = select_candidates(engine, rule);
                    runs.lock().unwrap().push(candidates);
                });
            }
            let readers: Vec<_> =
                (0..CROWD_MDTS).map(|mdt| scope.spawn(move || read_changelog(engine, files, mdt))).collect();
            engine.index_while(files, |_| !readers.iter().all(|reader| reader.is_finished()));
        });
        rows * CROWD_RULES as u64
    });
}

fn select_candidates(engine: &Engine, rule: &str) -> CandidateQueue {
    let text = format!("mount: /mnt/lustre\nchangelog_user: cl1\nrules: [{{name: bench, {rule}}}]");
    let policy = config::parse(&text, &NoAccounts).unwrap().config.policy;
    let decider = Decider { policy: &policy, rule: &policy.rules[0], now: NOW };
    let mut selection = Selection::new(None);
    while selection.read_next_page(&decider, &engine.index).unwrap() == Step::Busy {}
    let selected = selection.finish(&decider.rule.limits, &engine.index).unwrap();
    assert!(selected.nominated.eligible.files > 0 && selected.nominated.uncertain.files == 0);
    CandidateQueue::new(&selected.candidates)
}

/// Returns the number of records.
fn read_changelog(engine: &Engine, files: &Synthetic, mdt: u32) -> u64 {
    let mut changelog = Generated::new(files, mdt);
    let mut reader = Reader::new(MdtIndex(mdt), "cl1".to_owned(), &engine.index).unwrap();
    for _ in 0..DRAINED_BATCHES {
        reader.step(&mut changelog, &engine.index, engine).unwrap();
    }
    DRAINED_BATCHES * BATCH_RECORDS
}
