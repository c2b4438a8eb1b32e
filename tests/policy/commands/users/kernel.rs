//! Compares the permission check of the services with that of the kernel.

use std::fs::{self, File, Permissions};
use std::os::fd::AsFd;
use std::os::unix::fs::{PermissionsExt, chown};

use coordinatool_lustre::permissions::{Access, User, UserView};
use harness::{Random, TestDirectory};
use rustix::fs::{Access as KernelAccess, Gid, Uid, access};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

use super::{GROUP, MASK, OTHERS, OWNER, OWNING_GROUP, USER, set_acl};

const DIRECTORIES: usize = 2000;
const USER_ID: u32 = 1;
const USER_GROUPS: [u32; 2] = [1, 2];

#[test]
fn random_modes_and_acls_allow_what_the_kernel_allows() {
    if !rustix::process::geteuid().is_root() {
        return harness::skip("acting as another user needs root");
    }
    let top = TestDirectory::new("kernel-permissions");
    fs::set_permissions(top.path(), Permissions::from_mode(0o755)).unwrap();

    let mut random = Random::new(1);
    let mut below = |limit: u16| random.below(limit.into()) as u16;
    for number in 0..DIRECTORIES {
        let path = top.subdirectory(number.to_string());
        chown(&path, Some((1 + below(4)).into()), Some((1 + below(4)).into())).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(below(0o1000).into())).unwrap();

        let mut acl = Vec::new();
        for (tag, ids) in [
            (OWNER, 0..=0),
            (USER, 1..=2),
            (OWNING_GROUP, 0..=0),
            (GROUP, 1..=3),
            (MASK, 0..=0),
            (OTHERS, 0..=0),
        ] {
            for id in ids {
                if id == 0 || below(3) == 0 {
                    acl.push((tag, below(8), id));
                }
            }
        }
        if number % 4 != 0 {
            set_acl(&path, &acl);
        }
    }

    let accesses = [
        (Access::READ, KernelAccess::READ_OK),
        (Access::WRITE, KernelAccess::WRITE_OK),
        (Access::SEARCH, KernelAccess::EXEC_OK),
        (Access::CREATE, KernelAccess::WRITE_OK | KernelAccess::EXEC_OK),
    ];
    let cases: Vec<_> =
        (0..DIRECTORIES).flat_map(|number| accesses.map(|access| (number.to_string(), access))).collect();

    // These calls change the ids of one thread only.
    let by_kernel: Vec<bool> = std::thread::scope(|scope| {
        let ask = scope.spawn(|| {
            let [gid, other_gid] = USER_GROUPS.map(Gid::from_raw);
            let uid = Uid::from_raw(USER_ID);
            set_thread_groups(&[other_gid]).unwrap();
            set_thread_res_gid(gid, gid, gid).unwrap();
            set_thread_res_uid(uid, uid, uid).unwrap();
            cases.iter().map(|(name, (_, wanted))| access(top.join(name), *wanted).is_ok()).collect()
        });
        ask.join().unwrap()
    });
    assert!(by_kernel.contains(&true) && by_kernel.contains(&false));

    let user = User { uid: USER_ID, groups: USER_GROUPS.to_vec(), account_names: Vec::new() };
    let mut view = UserView::new(user.clone(), File::open(top.path()).unwrap().as_fd()).unwrap();
    for ((name, (wanted, _)), expected) in cases.iter().zip(by_kernel) {
        let permissions = &view.directory(name.as_bytes()).unwrap().permissions;
        assert_eq!(user.may(*wanted, permissions), expected, "{wanted:?} {permissions:?}");
    }
}
