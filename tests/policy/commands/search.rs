//! `ctool find` and `ctool du`.

use std::ffi::OsStr;
use std::fs::{self, FileTimes};
use std::os::unix::ffi::OsStrExt;
use std::time::SystemTime;

use harness::Testbed;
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
