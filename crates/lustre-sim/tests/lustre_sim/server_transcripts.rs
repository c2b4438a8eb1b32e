//! Replays excerpts of shell sessions with changelogs, pools and mirrors on Lustre 2.17.57 (`data/real`) and
//! on Lustre 2.15.8 with ZFS (`data/real-2.15`).
//!
//! In a transcript, `# COMMAND` is followed by its output, by `[rc=N]`, and possibly by the changelog records
//! that it caused, as `MDT| RECORD`. `+ COMMAND` replaces a preparation that is not part of the excerpt.

use std::collections::BTreeSet;
use std::process::Command;

use crate::server::{Sim, programs};

/// The shell functions of the recorded sessions, and replacements for two features that need a kernel.
const FUNCTIONS: &str = r#"
exec 2>&1
hw() { until lfs hsm_action $1 | grep -q NOOP; do sleep 0.01; done; }
g() {
    lfs getstripe $1 | grep -E 'lcm_layout_gen|mirror_|lcme_flags|pattern|pool|l_ost_idx' | tr -s ' \n' ' '
    echo; lfs hsm_state $1
}
cat() { lustre-sim read $1; }
lfs() { if [ $1 = mkdir ]; then lustre-sim mkdir --mdt $3 $4; else command lfs "$@"; fi; }
"#;

const POOLS: &str = include_str!("../data/real/pools.txt");

/// Replays a transcript of Lustre 2.17.57, with a copytool.
fn replay(transcript: &str, prologue: &str, epilogue: &str) -> String {
    let sim = Sim::start(&["--next", "--fsname", "testfs", "--time-scale", "50"]);
    let _copytool = sim.copytool(&[]);
    replay_on(&sim, transcript, prologue, epilogue)
}

/// Runs the commands of a transcript in one shell, with `epilogue` after each, and returns the new transcript.
fn replay_on(sim: &Sim, transcript: &str, prologue: &str, epilogue: &str) -> String {
    let root = sim.client.root().to_str().unwrap();
    let mut script =
        format!("PATH={root}/.lustre/bin:{}:$PATH\n{FUNCTIONS}\n{prologue}\n", programs().display());
    for line in transcript.replace("/mnt/lustre", root).lines() {
        if let Some(command) = line.strip_prefix("# ") {
            // The embedded Lustre merges quick changes to one name, unless a call comes between them.
            let command = command.replace("; rm ", "; lfs df >/dev/null; rm ");
            script += &format!("echo '{line}'\n{command}\necho \"[rc=$?]\"\n{epilogue}\n");
        } else if let Some(command) = line.strip_prefix("+ ") {
            script += &format!("echo '{line}'\n{{ {command}; }} >/dev/null\n");
        }
    }
    let output =
        Command::new("timeout").args(["120", "bash", "-c", &script]).current_dir(root).output().unwrap();
    String::from_utf8(output.stdout).unwrap().replace(root, "/mnt/lustre")
}

/// Removes the parts of a transcript that the embedded Lustre does not reproduce.
fn comparable_output(transcript: &str) -> Vec<String> {
    let is_omitted = |line: &str| {
        let is_library_message = line.starts_with("lfs mirror mirror:") || line.starts_with("lfs migrate:");
        let is_data_version = line.parse::<u64>().is_ok();
        is_library_message || is_data_version || line.contains("[MDT:")
    };
    let without_times_and_objects = |line: &str| {
        if line.starts_with("[rc=") {
            line.split([' ', ']']).next().unwrap().to_owned()
        } else if line.starts_with("cl") {
            line.split('(').next().unwrap().to_owned()
        } else {
            line.split_inclusive(' ').filter(|word| !word.starts_with("[0x")).collect()
        }
    };
    transcript.lines().filter(|line| !is_omitted(line)).map(without_times_and_objects).collect()
}

/// Returns each command with its records, in which FIDs are numbered. inotify cannot tell the kinds of changes to
/// data and attributes apart, so only the affected files are compared for those.
fn comparable_records(transcript: &str) -> Vec<String> {
    const IMPRECISE_KINDS: [&str; 4] = ["11CLOSE", "13TRUNC", "14SATTR", "17MTIME"];
    let mut fids = Vec::new();
    let mut number_fid = |word: &str| {
        let Some((key, fid)) = word.split_once("=[") else { return word.to_owned() };
        if !fids.iter().any(|known| known == fid) {
            fids.push(fid.to_owned());
        }
        format!("{key}={}", fids.iter().position(|known| known == fid).unwrap())
    };
    let mut result = Vec::new();
    for step in transcript.split("\n# ") {
        result.extend(step.lines().next().map(str::to_owned));
        let mut affected = BTreeSet::new();
        for (mdt, record) in step.lines().filter_map(|line| line.split_once("| ")) {
            let words: Vec<_> = record.split_whitespace().collect();
            let [_index, kind, _time, _date, flags, target, rest @ ..] = words.as_slice() else {
                panic!("{record}")
            };
            let target = number_fid(target);
            let names: Vec<_> = rest.iter().copied().skip_while(|word| !word.starts_with("p=")).collect();
            // In a record without a name, Lustre prints the parent FID of some earlier record, so do not
            // compare that FID.
            let names: Vec<_> =
                names.iter().filter(|_| names.len() > 1).map(|word| number_fid(word)).collect();
            if !IMPRECISE_KINDS.contains(kind) {
                result.push(format!("{mdt} {kind} {flags} {target} {names:?}"));
            }
            affected.insert(target);
        }
        result.push(format!("affected: {affected:?}"));
    }
    result
}

#[track_caller]
fn assert_same(embedded: &[String], real: &[String]) {
    for (at, (embedded_line, real_line)) in embedded.iter().zip(real).enumerate() {
        assert_eq!(embedded_line, real_line, "after {:#?}", &real[at.saturating_sub(6)..at]);
    }
    assert_eq!(embedded.len(), real.len());
}

#[test]
fn programs_cause_the_same_changelog_records() {
    let real = include_str!("../data/real/changelog_records.txt");
    let register = "for mdt in testfs-MDT000{0,1}; do lctl --device $mdt changelog_register >/dev/null; done";
    let print = r#"for mdt in testfs-MDT000{0,1}; do lfs changelog $mdt | sed "s/^/$mdt| /"; lfs changelog_clear $mdt cl1 0; done"#;
    assert_same(&comparable_records(&replay(real, register, print)), &comparable_records(real));
}

#[test]
fn changelog_users_behave_the_same() {
    let real = include_str!("../data/real/changelog_users.txt");
    assert_same(&comparable_output(&replay(real, "", "")), &comparable_output(real));
}

#[test]
fn pools_mirrors_and_migrations_behave_the_same() {
    let real = [POOLS, include_str!("../data/real/mirrors.txt")].concat();
    assert_same(&comparable_output(&replay(&real, "", "")), &comparable_output(&real));
}

#[test]
fn parameters_are_those_of_lustre_2_15_by_default() {
    let real = include_str!("../data/real-2.15/parameters.txt");
    let sim = Sim::start(&["--fsname", "testfs"]);
    assert_eq!(replay_on(&sim, real, "", ""), real);
}

#[test]
fn lfs_is_that_of_lustre_2_15_by_default() {
    let real = include_str!("../data/real-2.15/lfs.txt");
    let sim = Sim::start(&["--fsname", "testfs"]);
    assert_same(&comparable_output(&replay_on(&sim, real, "", "")), &comparable_output(real));
}
