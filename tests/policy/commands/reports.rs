//! The reports of `ctool du`, and the engine's routes for the Data page.

use std::ffi::OsStr;
use std::fs::{self, File, FileTimes};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use coordinatool_policy_core::config::IndexLocation;
use coordinatool_policy_core::ports::{Index, Transaction};
use coordinatool_policy_core::survey::LARGE_INDEX_FILES;
use coordinatool_policy_core::survey::report::Report;
use coordinatool_policy_index::Database;
use harness::{Ask, Request, Testbed, Value};
use rustix::fs::{XattrFlags, setxattr};
use serde_json::json;

use super::Site;

const SPARSE_BYTES: u64 = 500 << 30;

fn column(rows: &Value, field: &str) -> Vec<Value> {
    rows.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

fn wait_for_survey(site: &Site<'_>, files: u64) {
    site.bed.wait("a complete survey has counted the files", || {
        let profiles: Value = site.engine.get("/api/v1/policy/profiles").response();
        profiles["complete"] == true && profiles["total"]["all"]["files"] == files
    });
}

#[test]
fn du_counts_the_blocks_of_sparse_and_released_files() {
    let bed = Testbed::start("du-blocks");
    let site = Site::start(&bed, "");
    site.write(&[("released/file", "12345"), ("sparse/empty", "")]);
    site.archive();
    bed.lustre().request(Ask::Release, &[site.path("released/file")], &Request::default());
    File::create(site.path("sparse/file")).unwrap().write_all_at(b"x", SPARSE_BYTES - 1).unwrap();
    site.run("policy scan --wait", 0);

    let rows = &site.json("du", 0)["rows"];
    assert_eq!(column(rows, "name"), ["sparse/", "released/"]);
    assert_eq!(rows[0]["in_lustre"]["bytes"], SPARSE_BYTES);
    assert!(rows[0]["allocated_bytes"].as_u64().is_some_and(|bytes| bytes < 1 << 20), "{rows}");
    assert_eq!(rows[1]["allocated_bytes"], 0);
}

#[test]
fn du_prints_profiles_the_largest_files_and_the_history() {
    let bed = Testbed::start("du-reports");
    let site = Site::start(&bed, "");
    site.write(&[("=a,b/old", &"x".repeat(5000)), ("c/new", "123"), ("c/empty", "")]);
    let time = SystemTime::now() - Duration::from_secs(40 * 86_400);
    let times = FileTimes::new().set_accessed(time).set_modified(time);
    File::open(site.path("=a,b/old")).unwrap().set_times(times).unwrap();
    site.run("policy scan --wait", 0);

    assert_eq!(column(&site.json("du --by age", 0)["rows"], "bytes"), [3, 0, 0, 5000, 0, 0, 0]);
    assert_eq!(column(&site.json("du --by size", 0)["rows"], "files")[..4], [1, 1, 1, 0]);
    assert_eq!(column(&site.json("du --largest 2", 0)["files"], "path"), ["=a,b/old", "c/new"]);
    assert_eq!(column(&site.json("du --largest 1 c", 0)["files"], "size"), [3]);
    assert_eq!(column(&site.json("du c/new", 0)["rows"], "name"), ["."]);
    let csv = site.run("du --csv", 0);
    assert!(csv.lines().nth(1).is_some_and(|row| row.starts_with("5000,") && row.ends_with(",\"'=a,b/\"")));

    bed.wait("the history has the files", || {
        let output = site.output("du --history --csv").stdout;
        String::from_utf8_lossy(&output).contains(",5003,3,")
    });
    let uid = rustix::process::getuid().as_raw();
    let own = site.json(&format!("du --history --by user --only {uid}"), 0);
    assert_eq!((&own["rows"][0]["id"], &own["rows"][0]["bytes"]), (&json!(uid), &json!(5003)));
    site.run("du --history --by group", 0);
    site.run("du --history --by user --only 4000000", 3);
    for invalid in ["--history --by age", "--history c", "--history --only 0", "--largest 0", "--csv --json"]
    {
        site.run(&format!("du {invalid}"), 2);
    }
}

#[test]
fn a_large_index_answers_from_its_survey_unless_the_question_needs_the_files() {
    let bed = Testbed::start("du-survey");
    let mut site = Site::start(&bed, "");
    site.write(&[("a/b/file", "12345"), ("a/top", "1"), ("c/file", "12")]);
    site.run("policy scan --wait", 0);
    wait_for_survey(&site, 3);
    site.engine.stop();
    assert!(site.json("du", 0)["surveyed"].is_null());

    // The survey of a large index also has sums by directory.
    let location = IndexLocation::Sqlite(site.engine.state_dir().join("index.sqlite"));
    let index = bed.wait_for("the index is free", || Database::activate(&location).unwrap());
    let mut report = Report::load(&index).unwrap().unwrap();
    let total = report.profiles.total;
    report.directories.depth = 2;
    report.directories.totals = ["a", "a/b", "a/d", "ab"].map(|path| (path.into(), total)).into();
    report.profiles.total.all.files = LARGE_INDEX_FILES;
    let text = json!({"version": 1, "content": report}).to_string();
    index
        .commit(&Transaction { put_documents: vec![(Report::KEY.into(), text)], ..Default::default() })
        .unwrap();

    // Programs get the survey only on request.
    let fresh = site.json("du", 0);
    assert!(fresh["surveyed"].is_null() && fresh["total"]["bytes"] == 8, "{fresh}");
    assert!(fresh["time"].as_i64().unwrap() >= report.profiles.time.0);
    let has_surveyed_directory = |options| site.run(&format!("du {options}"), 0).contains("ab/");
    assert_eq!(["", "--csv", "--csv --survey"].map(has_surveyed_directory), [true, false, true]);

    assert_eq!(column(&site.json("du --survey", 0)["rows"], "bytes"), [24, 8]);
    assert_eq!(column(&site.json("du --survey a", 0)["rows"], "name"), ["b/", "d/", "."]);
    for options in
        ["--by user", "--by group", "--by project", "--by state", "--by age", "--by size", "--largest 2"]
    {
        let mut surveyed = site.json(&format!("du --survey {options}"), 0);
        assert_eq!(surveyed["surveyed"].take(), report.profiles.time.0, "{options}");
        assert_eq!(surveyed["time"], report.profiles.time.0, "{options}");
        let fresh = site.json(&format!("du {options} --fresh"), 0);
        surveyed["time"] = fresh["time"].clone();
        assert_eq!(surveyed, fresh, "{options}");
    }
    for arguments in ["a/b", "a/top", "c", "'size > 1B'", "--by user a", "--deleted", "--largest 101"] {
        assert!(site.json(&format!("du --survey {arguments}"), 0)["surveyed"].is_null(), "{arguments}");
    }

    // The survey counts files that an ordinary user may not see.
    let by_user = du_for_nobody(&site);
    assert!(by_user["surveyed"].is_null() && by_user["total"]["files"] == 3, "{by_user}");
}

/// Runs `du --json` as the engine does for an ordinary user.
fn du_for_nobody(site: &Site<'_>) -> Value {
    let report = json!({"by": "directory", "history": false, "fresh": false, "csv": false});
    let search = json!({"path": null, "deleted": false, "purge": false, "common": {"json": true}});
    let command = json!({"mount": OsStr::new("/m"), "verb": {"du": {"report": report, "search": search}}});

    let mut program = site.engine.command("coordinatool-policy");
    program.arg("run-for-user").arg(site.engine.policy_path()).arg("65534");
    let mut child = program.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    // The command stops when its input is closed.
    let mut input = child.stdin.take().unwrap();
    writeln!(input, "{command}").unwrap();
    serde_json::from_slice(&child.wait_with_output().unwrap().stdout).unwrap()
}

#[test]
fn a_preview_with_a_list_decides_xattrs() {
    let bed = Testbed::start("preview-xattrs");
    let site = Site::start(
        &bed,
        "  - {name: cold, action: release, when: true, unless: xattr.user.keep == \"*\"}\n",
    );
    site.write(&[("kept", "12345"), ("taken", "123")]);
    setxattr(site.path("kept"), "user.keep", b"yes", XattrFlags::empty()).unwrap();
    site.archive();
    assert_eq!(site.json("policy preview --rule cold", 0)["uncertain"]["files"], 2);

    let [listed, summary] = &site.json_lines("policy preview --rule cold --list", 0)[..] else { panic!() };
    assert_eq!(listed["path"], "taken");
    let bytes = ["matching", "uncertain", "next_run"].map(|field| summary[field]["bytes"].clone());
    assert_eq!(bytes, [3, 0, 3]);

    let preview = site.engine.act("rules/cold/preview");
    assert_eq!(preview["next_run"], json!({"files": 1, "bytes": 3}));
    assert_eq!(preview["files"][0]["path"], json!(site.path("taken")));
    assert_eq!(site.engine.post("rules/typo/preview", &json!({})).code, 404);
}

#[test]
fn the_api_undeletes_after_a_dry_run() {
    let bed = Testbed::start("api-undelete");
    let site = Site::start(&bed, "");
    site.write(&[("-tree/file", "12345"), ("-tree/x.tmp", "never archived")]);
    site.archive();
    fs::remove_dir_all(site.path("-tree")).unwrap();

    for dry_run in [true, false] {
        assert!(!site.path("-tree").exists());
        let body = json!({"path": "-tree", "since_seconds": 3600, "dry_run": dry_run});
        let result: Value = site.engine.post("undelete", &body).response();
        assert_eq!((&result["undeleted"]["bytes"], &result["failed"]), (&json!(5), &json!(1)), "{result}");
        assert_eq!(result["files"][0]["path"], json!(site.path("-tree/x.tmp")));
    }
    assert_eq!(site.read("-tree/file"), "12345");

    for (path, code) in [("typo", 404), ("../outside", 422), ("", 422)] {
        assert_eq!(site.engine.post("undelete", &json!({"path": path})).code, code, "{path}");
    }
}
