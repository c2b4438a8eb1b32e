//! Makes a call with other credentials. They belong to the calling thread. A request carries them to the MDT,
//! also when it is resent or replayed.

use std::io;

use coordinatool_policy_core::ports::Credentials;
use rustix::process::{Gid, Uid, getegid, geteuid};
use rustix::thread::{
    CapabilitySet, CapabilitySets, capabilities, set_capabilities, set_thread_res_gid, set_thread_res_uid,
};

pub(crate) fn with_credentials<T>(
    credentials: Credentials,
    call: impl FnOnce() -> io::Result<T>,
) -> io::Result<T> {
    let full = capabilities(None)?;
    let without =
        |dropped| set_capabilities(None, CapabilitySets { effective: full.effective - dropped, ..full });
    let result = match credentials {
        Credentials::Root => return call(),
        Credentials::RootWithoutFowner => {
            without(CapabilitySet::FOWNER)?;
            call()
        }
        // A change of the ids also changes the capabilities, so it comes first.
        Credentials::Owner { uid, gid } => with_ids(uid, gid, || {
            without(CapabilitySet::FOWNER | CapabilitySet::DAC_OVERRIDE)?;
            call()
        }),
    };
    set_capabilities(None, full)?;
    result
}

/// Changes only the effective ids. The user therefore cannot send a signal to the thread, or trace it.
fn with_ids<T>(uid: u32, gid: u32, call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let (earlier_uid, earlier_gid) = (geteuid(), getegid());
    set_thread_res_gid(None, Gid::from_raw_unchecked(gid), None)?;
    let result = set_thread_res_uid(None, Uid::from_raw_unchecked(uid), None)
        .map_err(io::Error::from)
        .and_then(|()| call());

    set_thread_res_uid(None, earlier_uid, None)?;
    set_thread_res_gid(None, earlier_gid, None)?;
    result
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt, chown};

    use super::*;

    /// Linux tests the modes and the sticky bit as an MDT does.
    #[test]
    fn only_full_credentials_remove_a_name_from_a_batch() {
        if !rustix::process::geteuid().is_root() {
            return;
        }
        let batch = tempfile::tempdir().unwrap();
        crate::quarantine::close_to_removals(&fs::File::open(batch.path()).unwrap().into()).unwrap();
        let file = batch.path().join("file");
        fs::write(&file, "").unwrap();
        fs::set_permissions(&file, Permissions::from_mode(0o666)).unwrap();

        for (owner, credentials) in [
            (1000, Credentials::RootWithoutFowner),
            (1000, Credentials::Owner { uid: 1000, gid: 0 }),
            (0, Credentials::Owner { uid: 0, gid: 0 }),
            (65534, Credentials::Owner { uid: 65534, gid: 65534 }),
        ] {
            chown(&file, Some(owner), None).unwrap();
            let error = with_credentials(credentials, || fs::remove_file(&file)).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::PermissionDenied, "{credentials:?}");
        }
        with_credentials(Credentials::Root, || fs::remove_file(&file)).unwrap();
    }
}
