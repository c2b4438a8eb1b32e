//! Runs a function with other credentials, which apply only to the thread that runs it. Each request carries
//! these credentials to the MDT, even if the request is resent or replayed.

use std::io;

use coordinatool_policy_core::ports::Credentials;
use rustix::process::{DumpableBehavior, Gid, Uid, dumpable_behavior, geteuid, set_dumpable_behavior};
use rustix::thread::{
    CapabilitySet, CapabilitySets, capabilities, set_capabilities, set_thread_res_gid, set_thread_res_uid,
};

/// What a purge rule needs, with the names that systemd uses.
const PURGE_CAPABILITIES: [(CapabilitySet, &str); 8] = [
    // To read `trusted.link`.
    (CapabilitySet::SYS_ADMIN, "CAP_SYS_ADMIN"),
    // To reach, link and remove the files of all users.
    (CapabilitySet::DAC_OVERRIDE, "CAP_DAC_OVERRIDE"),
    (CapabilitySet::DAC_READ_SEARCH, "CAP_DAC_READ_SEARCH"),
    (CapabilitySet::FOWNER, "CAP_FOWNER"),
    // To give a list to its owner, and to protect a batch.
    (CapabilitySet::CHOWN, "CAP_CHOWN"),
    (CapabilitySet::LINUX_IMMUTABLE, "CAP_LINUX_IMMUTABLE"),
    // To remove names as the file's owner.
    (CapabilitySet::SETUID, "CAP_SETUID"),
    (CapabilitySet::SETGID, "CAP_SETGID"),
];

#[derive(Debug, thiserror::Error)]
pub enum CapabilityError {
    #[error(
        "the engine lacks capabilities that a purge rule needs; add {} to `CapabilityBoundingSet` of its \
         systemd unit, or to its container, and restart the engine",
        .0.join(" ")
    )]
    Missing(Vec<&'static str>),
    #[error("cannot read the engine's capabilities: {0}")]
    Unreadable(#[source] io::Error),
}

/// Without this check, a rule would notify the owners, and fail only when their notices have ended.
pub fn check_purge_capabilities() -> Result<(), CapabilityError> {
    let effective = capabilities(None).map_err(|errno| CapabilityError::Unreadable(errno.into()))?.effective;

    // Only tests run the engine as an ordinary user. A real Lustre rejects that when the engine starts.
    if effective.is_empty() && !geteuid().is_root() {
        return Ok(());
    }

    let missing = PURGE_CAPABILITIES.iter().filter(|(capability, _)| !effective.contains(*capability));
    let missing: Vec<_> = missing.map(|(_, name)| *name).collect();
    if missing.is_empty() { Ok(()) } else { Err(CapabilityError::Missing(missing)) }
}

/// Runs `call` with `credentials`. An error means that `call` has not run. Except for root, `call` gets a
/// thread of its own, so that no other code runs with these credentials.
pub(crate) fn with_credentials<T: Send>(
    credentials: Credentials,
    call: impl FnOnce() -> T + Send,
) -> io::Result<T> {
    if credentials == Credentials::Root {
        return Ok(call());
    }

    let was_dumpable = dumpable_behavior()? == DumpableBehavior::Dumpable;
    let result = std::thread::scope(|scope| {
        let thread =
            std::thread::Builder::new().spawn_scoped(scope, || adopt(credentials).map(|()| call()))?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    });

    // A change of the ids turns the core dumps of the whole process off.
    if was_dumpable && let Err(error) = set_dumpable_behavior(DumpableBehavior::Dumpable) {
        tracing::debug!("cannot turn core dumps on again: {error}");
    }
    result
}

fn adopt(credentials: Credentials) -> io::Result<()> {
    let full = capabilities(None)?;
    let mut effective = full.effective - CapabilitySet::FOWNER;

    // The real ids stay, so that the user cannot send a signal to the thread, or trace it. A change of the
    // ids clears the effective capabilities, so it comes first.
    if let Credentials::Owner { uid, gid } = credentials {
        set_thread_res_gid(None, Gid::from_raw_unchecked(gid), None)?;
        set_thread_res_uid(None, Uid::from_raw_unchecked(uid), None)?;
        effective -= CapabilitySet::DAC_OVERRIDE;
    }
    Ok(set_capabilities(None, CapabilitySets { effective, ..full })?)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt, chown};

    use super::*;

    #[test]
    fn the_units_grant_what_a_purge_rule_needs() {
        for unit in [
            include_str!("../../../systemd/coordinatool-policy.service"),
            include_str!("../../../systemd/coordinatool-policy@.service"),
        ] {
            let granted = unit.lines().find_map(|line| line.strip_prefix("CapabilityBoundingSet=")).unwrap();
            for (_, name) in PURGE_CAPABILITIES {
                assert!(granted.split(' ').any(|granted| granted == name), "{name}");
            }
        }
    }

    /// Linux tests the modes and the sticky bit as an MDT does.
    #[test]
    #[ignore = "needs root"]
    fn only_full_credentials_remove_a_name_from_a_batch() {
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
            let error = with_credentials(credentials, || fs::remove_file(&file)).unwrap().unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::PermissionDenied, "{credentials:?}");
        }
        with_credentials(Credentials::Root, || fs::remove_file(&file)).unwrap().unwrap();
    }
}
