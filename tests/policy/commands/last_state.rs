//! A deleted file is recorded and undeleted as it was last: with its path, its hard links and its attributes.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;

use harness::Testbed;
use rustix::fs::{XattrFlags, getxattr, setxattr};

use super::Site;

pub(super) const ACCESS_ACL: &str = "system.posix_acl_access";
const DEFAULT_ACL: &str = "system.posix_acl_default";

/// Returns the ACL `u::rwx,u:USER:r-x,g::---,m::r-x,o::---`.
pub(super) fn acl_for(user: u32) -> Vec<u8> {
    let mut acl = 2_u32.to_le_bytes().to_vec();
    for (tag, access, id) in
        [(1, 7, u32::MAX), (2, 5, user), (4, 0, u32::MAX), (0x10, 5, u32::MAX), (0x20, 0, u32::MAX)]
    {
        acl.extend([tag, 0, access, 0]);
        acl.extend(id.to_le_bytes());
    }
    acl
}

pub(super) fn xattr(path: &Path, name: &str) -> Option<Vec<u8>> {
    let mut value = [0; 256];
    let length = getxattr(path, name, &mut value[..]).ok()?;
    Some(value[..length].to_vec())
}

impl Site<'_> {
    /// The embedded Lustre merges changes that it has not seen yet. Any query of its changelog makes it see
    /// them.
    pub(super) fn log_changes(&self) {
        let lctl = self.bed.mount(0).join(".lustre/bin/lctl");
        let output =
            std::process::Command::new(lctl).args(["get_param", "mdd.*.changelog_users"]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).unwrap();
        self.log_changes();
    }
}

#[test]
fn an_engine_that_was_stopped_records_the_true_last_paths() {
    let bed = Testbed::start("policy-last-path");
    let mut site = Site::start(&bed, "");
    site.write(&[("old/inner/a", "a"), ("b", "b"), ("again", "again")]);
    site.archive();
    fs::remove_file(site.path("again")).unwrap();
    site.run("undelete --list again", 0);
    site.engine.stop();

    // The directory `vault` and the file `unseen` never get a row.
    site.write(&[("vault/unseen", "unseen")]);
    site.log_changes();
    site.run("file archive --wait vault/unseen", 0);
    site.rename("old/inner", "vault/inner");
    site.rename("b", "vault/renamed");
    site.run("undelete --no-wait again", 0);
    site.log_changes();
    for name in ["vault/inner/a", "vault/renamed", "vault/unseen", "again"] {
        fs::remove_file(site.path(name)).unwrap();
    }
    site.log_changes();
    site.rename("vault", "later");
    site.engine.spawn();

    let listed = site.json_lines("undelete --list vault", 0);
    let names: Vec<_> = listed.iter().map(|file| file["path"].as_str().unwrap()).collect();
    assert_eq!(names, ["vault/inner/a", "vault/renamed", "vault/unseen"]);
    site.rename("later", "vault");
    let unseen = site.undelete_result("--no-wait vault", "vault/unseen");
    assert!(unseen["shortcomings"].as_array().unwrap().contains(&"private".into()), "{unseen}");
    site.run("undelete --no-wait again", 0);
    for (name, content) in
        [("vault/inner/a", "a"), ("vault/renamed", "b"), ("vault/unseen", "unseen"), ("again", "again")]
    {
        assert_eq!(site.read(name), content);
    }
    assert_eq!(site.path("vault/unseen").metadata().unwrap().mode() & 0o777, 0o600);
}

#[test]
fn a_tree_comes_back_with_its_acls_xattrs_and_hard_links() {
    let bed = Testbed::start("policy-attributes");
    let site = Site::start(&bed, "");
    site.write(&[
        ("t/shared", "shared"),
        ("t/plain/file", "plain"),
        ("t/saved", "first"),
        ("outside", "outside"),
    ]);
    site.write(&[("open/mine", "mine")]);
    let set =
        |name: &str, key: &str, value: &[u8]| setxattr(site.path(name), key, value, XattrFlags::empty());
    if set("t/shared", "user.origin", b"lab").and(set("t/shared", ACCESS_ACL, &acl_for(4001))).is_err() {
        return harness::skip("needs a temporary directory with ACLs and user xattrs");
    }
    set("t", DEFAULT_ACL, &acl_for(4002)).unwrap();
    fs::hard_link(site.path("t/shared"), site.path("t/twin")).unwrap();
    fs::hard_link(site.path("outside"), site.path("t/borrowed")).unwrap();
    site.archive();

    site.write(&[("t/saved.new", "second")]);
    site.log_changes();
    site.rename("t/saved.new", "t/saved");
    fs::remove_dir_all(site.path("t")).unwrap();
    let summary = site.json("undelete t", 1)["summary"].take();
    assert!(summary["undeleted"]["files"] == 5 && summary["older_versions"] == 1, "{summary}");
    assert!(summary["other_attributes"] == 0 && summary["failed"] == 0, "{summary}");

    assert_eq!(site.read("t/saved"), "first");
    assert_eq!(site.read("t/twin"), "shared");
    assert_eq!(site.fid("t/twin"), site.fid("t/shared"));
    assert_eq!(site.fid("t/borrowed"), site.fid("outside"));
    assert_eq!(xattr(&site.path("t/shared"), "user.origin").as_deref(), Some(&b"lab"[..]));
    assert_eq!(xattr(&site.path("t/shared"), ACCESS_ACL), Some(acl_for(4001)));
    assert_eq!(xattr(&site.path("t"), DEFAULT_ACL), Some(acl_for(4002)));
    for (name, key) in [
        ("t/plain", DEFAULT_ACL),
        ("t/plain", ACCESS_ACL),
        ("t/plain/file", ACCESS_ACL),
        ("t/saved", ACCESS_ACL),
    ] {
        assert_eq!(xattr(&site.path(name), key), None, "{name} has inherited {key}");
    }

    // Any user could have put this link there.
    fs::set_permissions(site.path("open"), Permissions::from_mode(0o777)).unwrap();
    symlink("../t/plain", site.path("open/link")).unwrap();
    fs::remove_file(site.path("open/mine")).unwrap();
    assert!(site.run("undelete open/mine --to open/link/mine", 2).contains("symbolic link"));
}
