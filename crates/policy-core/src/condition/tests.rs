use coordinatool_policy_api::file::OstIndex;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_EXISTS, HS_NORELEASE};
use proptest::prelude::*;

use super::*;
use crate::file::{ArchiveId, Hsm};
use crate::layout::{Layout, Mirror};

const NOW: Timestamp = Timestamp(1000);

struct Alice;

impl Accounts for Alice {
    fn uid(&self, name: &str) -> Option<u32> {
        (name == "alice").then_some(7)
    }

    fn gid(&self, name: &str) -> Option<u32> {
        (name == "staff").then_some(8)
    }
}

fn parse(text: &str) -> Result<Condition, ParseError> {
    Condition::parse(text, &Context { mount: Path::new("/mnt/fs"), accounts: &Alice })
}

fn attributes() -> Attributes {
    let mirror =
        |pool: &str, ost| Mirror { pools: vec![pool.into()], osts: vec![OstIndex(ost)], ..Mirror::default() };
    Attributes {
        uid: 7,
        gid: 8,
        project: Some(9),
        links: 1,
        size: 2048,
        atime: Timestamp(900),
        mtime: Timestamp(800),
        ctime: Timestamp(950),
        hsm: Hsm { flags: HS_EXISTS | HS_ARCHIVED | HS_NORELEASE, archive: ArchiveId(3) },
        layout: Some(Layout { mirrors: vec![mirror("flash", 1), mirror("disk", 5)] }),
        ..Attributes::default()
    }
}

fn evaluate(text: &str, path: &[u8]) -> Truth {
    let xattrs = [("user.keep".to_owned(), b"yes\0".to_vec())];
    parse(text).unwrap().evaluate(&FileView::at(Some(path), &attributes(), Some(&xattrs)), NOW)
}

#[test]
fn each_attribute_is_compared() {
    for (matching, other) in [
        ("path under proj", "path under pro"),
        ("path under '/mnt/fs//proj/./a/'", "path under a"),
        ("path under /mnt/fs", "path not under (x, **/a)"),
        ("path == proj/*/*.h5", "path == proj/*.h5"),
        ("path == **/proj/**/a/*", "path == **/a"),
        ("name == '[P-S]un?.h[!a]'", "name == 'Run\\?.h5'"),
        ("iname == '[p-s]UN*'", "name == run* or iname == '[!r]*'"),
        ("type == file", "type in (directory, symlink, special)"),
        ("owner == alice and group == staff", "owner == 8 or group == 7"),
        ("project in [1, 9]", "project not in (1, 9)"),
        ("size>=2K and size<=2K", "size > 2K or size < 2K"),
        ("links == 1 and mirrors == 2", "links > 1 or mirrors < 2"),
        ("last_access >= 100s", "last_access > 100s"),
        ("last_modified >= 200s", "last_modified > 200s"),
        ("last_changed >= 50s", "last_changed > 50s"),
        ("pool == fl* and pool == disk", "pool != disk"),
        ("ost == 1 and ost == 5", "ost > 5"),
        ("xattr.user.keep == yes", "xattr.user.other == *"),
        ("state == archived and flag == norelease", "state == new or flag == noarchive"),
        ("archive_id == 3", "archive_id != 3"),
        ("size > 1 or size > 2 and links > 1", "not size > 1 and links > 1"),
    ] {
        assert_eq!(evaluate(matching, b"proj/a/Run\xff.h5"), Truth::True, "{matching}");
        assert_eq!(evaluate(other, b"proj/a/Run\xff.h5"), Truth::False, "{other}");
    }
}

#[test]
fn an_unknown_attribute_matters_only_if_the_result_depends_on_it() {
    let mut file = Attributes { project: None, layout: None, ..attributes() };
    file.hsm.archive = ArchiveId::UNSPECIFIED;
    let evaluate = |text: String| parse(&text).unwrap().evaluate(&FileView::at(None, &file, None), NOW);
    for name in ["path", "name", "iname", "project", "pool", "ost", "mirrors", "xattr.user.a", "archive_id"] {
        assert_eq!(evaluate(format!("{name} == 1 or size < 1")), Truth::Unknown, "{name}");
        assert_eq!(evaluate(format!("{name} != 1 and size > 1")), Truth::Unknown, "{name}");
        assert_eq!(evaluate(format!("{name} == 1 or size > 1")), Truth::True, "{name}");
        assert_eq!(evaluate(format!("{name} == 1 and size < 1")), Truth::False, "{name}");
    }
}

/// Stored approvals contain this text. Do not change the right column.
#[test]
fn the_canonical_text_is_stable() {
    for (text, canonical) in [
        (
            "path under /mnt/fs/a/ or path == a/** or path under ./",
            r#"path under "a" or path under "a" or path under ".""#,
        ),
        ("path == './$a/**/b'", r#"path == "./$a/**/b""#),
        (r#"name == 'a"b' and (iname == c and true)"#, r#"name == "a\"b" and iname == "c""#),
        ("owner not in (alice, 0) and group == staff", "not (owner == 7 or owner == 0) and group == 8"),
        ("size>1.5G or (links<2 and project!=1)", "size > 1536MiB or links < 2 and not project == 1"),
        ("last_access > 1w and last_modified <= 90m", "last_access > 7d and last_modified <= 90min"),
        ("last_access > 1w and last_modified <= 1h30m", "last_access > 7d and last_modified <= 90min"),
        ("not not last_changed >= 0", "last_changed >= 0s"),
        ("pool == a and ost in (1, 2)", r#"pool == "a" and (ost == 1 or ost == 2)"#),
        ("mirrors==2 or xattr.user.a==b", r#"mirrors == 2 or xattr.user.a == "b""#),
        ("not(type==file and state==new)", "not (type == file and state == new)"),
        ("flag==lost or archive_id==2", "flag == lost or archive_id == 2"),
    ] {
        assert_eq!(parse(text).unwrap().to_string(), canonical);
        assert_eq!(parse(canonical), parse(text));
    }
}

#[test]
fn errors_name_the_cause() {
    for (text, message) in [
        ("", "expected a comparison"),
        ("szie > 1", "did you mean `size`"),
        ("atime > 1d", "did you mean `last_access`"),
        ("size = 1", "expected `==`"),
        ("size > 1 GiB", "`1GiB` without a space"),
        ("size > 1 && links > 1", "expected `and` or `or`"),
        ("(size > 1", "expected `)`"),
        ("name == or size > 1", "expected a value"),
        ("name in ()", "expected a value"),
        ("name > a", "compare `name` with"),
        ("name == 'a", "closing quote"),
        ("name == “a”", "straight quotes"),
        ("name == a/b", "cannot contain a slash"),
        ("name == ''", "no file can have this name"),
        ("name == '*.{a,b}'", "braces"),
        ("name == '[a'", "has no `]`"),
        ("name == '[z-a]'", "reversed"),
        ("name == '[[:digit:]]'", "named character classes"),
        ("name == '[é]'", "ASCII"),
        ("path == a/", "path under"),
        ("path under a/../b", "without `..`"),
        ("path under /mnt/fs2/a", "not under the mount point"),
        ("path under ''", "empty"),
        ("path under '$SCRATCH'", "not expanded"),
        ("path == **.tmp", "between slashes"),
        ("last_access > 30", "no unit"),
        ("last_access > 6M", "ambiguous"),
        ("last_access == 1d", "compare `last_access` with"),
        ("owner == staff", "user `staff` is unknown"),
        ("pool == fs.flash", "without the name of the file system"),
        ("ost == 0010", "decimal"),
        ("xattr.keep == 1", "namespace"),
        ("state == relased", "did you mean `released`"),
        (&"not (".repeat(10_000), "nested"),
    ] {
        let error = parse(text).expect_err(text).to_string();
        assert!(error.contains(message), "{text}: {error}");
    }
}

#[test]
fn results_change_exactly_at_the_predicted_times() {
    let file = attributes();
    for operator in ["<", "<=", ">", ">="] {
        let condition = parse(&format!("last_access {operator} 2min and last_changed > 1s")).unwrap();
        let at = |time| condition.evaluate(&FileView::at(None, &file, None), Timestamp(time));
        let changes: Vec<_> = (1001..1100).filter(|time| at(*time) != at(time - 1)).map(Timestamp).collect();
        assert_eq!(condition.changes_after(&file, NOW), changes);
    }
}

#[test]
fn many_stars_do_not_take_exponential_time() {
    assert_eq!(evaluate(&format!("name == {}b", "*a".repeat(100)), &[b'a'; 255]), Truth::False);
    assert_eq!(evaluate(&format!("path == {}b", "**/a/".repeat(100)), &b"a/".repeat(500)), Truth::False);
}

fn matches_by_definition(pattern: &[u8], text: &[u8]) -> bool {
    match (pattern, text) {
        ([b'*', rest @ ..], _) => (0..=text.len()).any(|skip| matches_by_definition(rest, &text[skip..])),
        ([expected, rest @ ..], [byte, after @ ..]) => {
            [b'?', *byte].contains(expected) && matches_by_definition(rest, after)
        }
        _ => pattern == text,
    }
}

proptest! {
    #[test]
    fn globs_agree_with_their_definition(pattern in "[ab*?]{0,7}", text in "[ab]{0,8}") {
        let expected = matches_by_definition(pattern.as_bytes(), text.as_bytes());
        prop_assert_eq!(Glob::parse(&pattern).unwrap().matches(text.as_bytes()), expected);
    }
}
