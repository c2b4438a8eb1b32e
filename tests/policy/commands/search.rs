//! `ctool find` and `ctool du`.

use std::ffi::OsStr;
use std::fs::{self, FileTimes};
use std::os::unix::ffi::OsStrExt;
use std::process::{Command, Output};
use std::time::{Duration, SystemTime};

use harness::Testbed;
use harness::policy::Engine;
use rustix::fs::{XattrFlags, setxattr};

use super::{Site, sorted};

#[test]
fn find_and_du_answer_while_the_engine_is_stopped() {
    let bed = Testbed::start("policy-find");
    let mut site = Site::start(&bed, "");
    site.write(&[("a/small", "1"), ("a/b/large", "1234567890"), ("a.b/other", "123"), ("a/gone", "12")]);
    site.write(&[("odd/plain", "")]);
    fs::write(site.path("odd").join(OsStr::from_bytes(b"\x1b[2J\n\xff")), "").unwrap();
    fs::hard_link(site.path("a/small"), site.path("a/b/second")).unwrap();
    setxattr(site.path("a/b/large"), "user.keep", b"yes", XattrFlags::empty()).unwrap();
    let long_ago = FileTimes::new().set_accessed(SystemTime::UNIX_EPOCH).set_modified(SystemTime::UNIX_EPOCH);
    for name in ["a.b/other", "a/b/large"] {
        fs::File::open(site.path(name)).unwrap().set_times(long_ago).unwrap();
    }
    site.archive();
    fs::remove_file(site.path("a/gone")).unwrap();
    site.wait_until_deleted("a/gone");
    site.engine.stop();
    fs::File::open(site.path("a.b/other")).unwrap().set_times(long_ago).unwrap();
    fs::File::open(site.path("a/b/large"))
        .unwrap()
        .set_times(FileTimes::new().set_accessed(SystemTime::now()))
        .unwrap();

    for (line, expected) in [
        ("find a.b", "a.b a.b/other"),
        ("find a 'type == file and size > 2B'", "a/b/large"),
        ("find 'type == file and size > 2B'", "a.b/other a/b/large"),
        ("find a 'name == \"second\"'", "a/b/second"),
        ("find a 'name == \"small\"'", "a/small"),
        ("find a 'xattr.user.keep == \"yes\"'", "a/b/large"),
        ("find 'last_access > 1y'", "a.b/other"),
        ("find --deleted a", "a/gone"),
        ("find odd 'type == file'", r#""odd/\u{1b}[2J\n\xFF" odd/plain"#),
    ] {
        assert_eq!(sorted(&site.run(line, 0)), expected, "{line}");
    }
    assert!(site.output("find -0 odd").stdout.windows(7).any(|name| name == b"\x1b[2J\n\xff\0"));
    assert!(site.run("find -l a/b/large", 0).contains(" 10 archived "));
    assert!(site.run("find --deleted a 'xattr.user.keep == \"yes\"'", 1).contains("cannot test a/gone"));
    assert!(site.run("find 'sise > 1B'", 2).contains("size"));
    site.run("find typo", 1);
    site.run("find /", 2);

    let usage = site.json("du", 0);
    assert_eq!(usage["rows"][0]["name"], "a/");
    assert_eq!(usage["rows"][0]["bytes"], 11);
    assert_eq!(usage["total"]["files"], 5);
    assert_eq!(site.json("du --by state a", 0)["rows"][0]["name"], "archived");
    assert!(site.run("du --by user a", 0).contains("11 B"));
}

#[test]
fn the_tests_of_find_select_the_same_files_as_find() {
    let bed = Testbed::start("policy-find-syntax");
    let site = Site::start(&bed, "");
    fs::create_dir_all(site.path("t/Sub")).unwrap();
    for (name, size, age_hours) in [
        ("empty", 0, 0),
        ("a.h5", 1, 23),
        ("B.H5", 1024, 25),
        ("Sub/a\"b", 1025, 47),
        ("Sub/[c]", 2048, 49),
        ("Sub/d.h5", 2049, 100),
    ] {
        let path = site.path("t").join(name);
        fs::write(&path, vec![0; size]).unwrap();
        let time = SystemTime::now() - Duration::from_secs(age_hours * 3600 + 30);
        fs::File::open(path).unwrap().set_times(FileTimes::new().set_modified(time)).unwrap();
    }
    std::os::unix::fs::symlink("a.h5", site.path("t/link")).unwrap();
    assert!(site.engine.ctool(&["policy", "scan", "--wait"]).status.success());

    let top = site.path("t").display().to_string();
    for tests in [
        "-name *.h5",
        "-iname *.h5 ! -name a*",
        r#"-name a"b -o -name \[c]"#,
        "-type l,d",
        "-type f ( -size 1k -o -size +2k )",
        "-type f -size -1k",
        "-type f -size -2k -size +1c",
        "-mtime +1",
        "-mtime 1",
        "-type f -mtime -1 -o -type l",
        "-mmin +1500",
    ] {
        let arguments: Vec<&str> = ["find", &top].into_iter().chain(tests.split(' ')).collect();
        let expected = Command::new("find").args(&arguments[1..]).output().unwrap();
        let found = site.engine.ctool(&arguments);
        let lines = |output: &Output| sorted(&String::from_utf8_lossy(&output.stdout));
        assert!(found.status.success() && !expected.stdout.is_empty(), "{tests}: {found:?}");
        assert_eq!(lines(&found), lines(&expected), "{tests}");
    }

    let mut command = site.engine.command("ctool");
    command.current_dir(&top).args(["find", "-type", "d", "!", "-name", ".*"]);
    assert_eq!(String::from_utf8_lossy(&command.output().unwrap().stdout), format!("{top}/Sub\n"));

    let total = site.run("du -sh t", 0);
    assert!(total.contains("total") && !total.contains("Sub"), "{total}");
}

#[test]
fn the_name_of_a_rule_selects_it_and_is_completed() {
    let bed = Testbed::start("policy-rule-names");
    let rules = "rules: [{name: fir.st, action: archive, when: size > 1}, {name: other, action: release, when: true}]";
    let engine = Engine::start(&bed, rules);

    for line in
        ["policy status fir.st", "policy show fir.st", "policy preview fir.st", "policy status fir.st --json"]
    {
        let output = engine.ctool(&Vec::from_iter(line.split(' ')));
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(
            text.contains("fir.st") && !text.contains("\nother") && !text.contains(r#""name":"other""#),
            "{line}: {output:?}"
        );
    }
    for verb in ["status", "preview"] {
        assert_eq!(engine.ctool(&["policy", verb, "frist"]).status.code(), Some(3), "{verb}");
    }

    let offered = engine.ctool(&["__complete", "policy", "run", "f"]);
    assert_eq!(String::from_utf8_lossy(&offered.stdout).trim(), "fir.st");
}
