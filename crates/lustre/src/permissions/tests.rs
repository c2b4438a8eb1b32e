//! Tests of paths. `tests/policy/commands/users/kernel.rs` compares the rules for one file with the kernel's.

use std::fs::{self, File, Permissions};
use std::os::fd::AsFd;
use std::os::unix::fs::{PermissionsExt, symlink};

use rustix::io::Errno;
use tempfile::TempDir;

use super::{User, UserView};

/// Returns a tree, and its view for a user who owns nothing in it.
fn stranger_view() -> (TempDir, UserView) {
    let tree = tempfile::tempdir().unwrap();
    for (directory, mode) in [
        ("", 0o755),
        (".lustre", 0o755),
        ("open", 0o755),
        ("closed", 0o700),
        ("closed/open", 0o755),
        ("unsearchable", 0o744),
        ("unlisted", 0o711),
        ("unlisted/alice", 0o755),
        ("unlisted/bob", 0o755),
    ] {
        let directory = tree.path().join(directory);
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("file"), "").unwrap();
        fs::set_permissions(directory.join("file"), Permissions::from_mode(0o644)).unwrap();
        fs::set_permissions(&directory, Permissions::from_mode(mode)).unwrap();
    }
    symlink("closed/open", tree.path().join("link")).unwrap();

    let user = User { uid: 3_000_000, groups: vec![3_000_000], account_names: vec!["alice".to_owned()] };
    let view = UserView::new(user, File::open(tree.path()).unwrap().as_fd()).unwrap();
    (tree, view)
}

#[test]
fn a_user_learns_only_the_names_that_listings_show() {
    let (_tree, mut view) = stranger_view();
    for (start, path, expected) in [
        ("", "file", true),
        ("", "open/file", true),
        ("", "closed", true),
        ("", "closed/file", false),
        ("", "closed/open/file", false),
        ("closed/open", "closed/open/file", false),
        ("", "unsearchable/file", false),
        ("", "unlisted/file", false),
        ("unlisted", "unlisted/file", false),
        ("unlisted/file", "unlisted/file", true),
        ("", "unlisted/alice/file", true),
        ("", "unlisted/bob/file", false),
        ("unlisted/bob", "unlisted/bob/file", true),
        ("", "link/file", false),
        ("", "open/../open/file", false),
        ("", ".lustre/file", false),
        ("", "missing/file", false),
    ] {
        assert_eq!(
            view.may_learn_below(start.as_bytes(), path.as_bytes()).unwrap(),
            expected,
            "{start} {path}"
        );
    }
}

#[test]
fn errors_do_not_show_whether_a_hidden_file_exists() {
    let (tree, mut view) = stranger_view();
    fs::set_permissions(tree.path().join("file"), Permissions::from_mode(0o600)).unwrap();
    for (path, expected) in [
        ("open/file", None),
        ("unlisted/file", None),
        ("open/missing", Some(Errno::NOENT)),
        ("file", Some(Errno::ACCESS)),
        ("closed/file", Some(Errno::ACCESS)),
        ("closed/missing", Some(Errno::ACCESS)),
        ("closed/missing/file", Some(Errno::ACCESS)),
        ("link", Some(Errno::INVAL)),
        ("link/file", Some(Errno::NOTDIR)),
        ("..", Some(Errno::ACCESS)),
    ] {
        let error = view.regular_file(path.as_bytes()).err();
        assert_eq!(error.as_ref().and_then(Errno::from_io_error), expected, "{path}");
    }
}
