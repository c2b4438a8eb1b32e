//! Checks each file again after its release, and restores it if a user has protected it in the meantime.
//!
//! Lustre cannot make a release depend on a path or an extended attribute, so a user can always move a file
//! between the last check and the release. The files are stored in the index before their release, so that
//! the second check takes place even after a crash.

use std::hash::{DefaultHasher, Hash, Hasher};

use lustreapi_sys::abi::HS_RELEASED;
use serde::{Deserialize, Serialize};

use super::Context;
use crate::Fid;
use crate::decision::Verdict;
use crate::documents;
use crate::file::Details;
use crate::ports::{Lookup, Result, Transaction};

/// A file that a rule may have released, and has not checked again.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct UncheckedRelease {
    fid: Fid,
    /// The result of [`hash_user_properties`] before the release.
    #[serde(rename = "protections")]
    user_properties_hash: u64,
}

fn document_key(context: &Context<'_>) -> String {
    format!("unchecked_releases/{}", context.decider.rule.name)
}

/// Must succeed before the files are released.
pub(super) fn store_files_to_check<'f>(
    context: &Context<'_>,
    files: impl Iterator<Item = &'f Details>,
) -> Result<()> {
    let index = context.ports.index;
    let key = document_key(context);
    let mut unchecked: Vec<UncheckedRelease> = documents::load(index, &key)?;
    for file in files {
        unchecked.retain(|earlier| earlier.fid != file.fid);
        unchecked.push(UncheckedRelease { fid: file.fid, user_properties_hash: hash_user_properties(file) });
    }
    documents::commit(index, &key, &unchecked, Transaction::default())
}

/// Checks all stored files, and restores those that need it. A file whose check fails stays stored.
pub(super) fn restore_newly_protected_files(
    context: &Context<'_>,
    transaction: &mut Transaction,
) -> Result<()> {
    let Context { ports, decider } = context;
    let key = document_key(context);
    let unchecked: Vec<UncheckedRelease> = documents::load(ports.index, &key)?;
    if unchecked.is_empty() {
        return Ok(());
    }

    let fids: Vec<_> = unchecked.iter().map(|release| release.fid).collect();
    let lookups = ports.file_system.inspect(&fids, &decider.policy.xattrs());
    let mut remaining = Vec::new();
    for (release, lookup) in unchecked.into_iter().zip(lookups) {
        if let Err(error) = lookup.and_then(|lookup| restore_if_protected(context, release, lookup)) {
            tracing::warn!(
                rule = decider.rule.name,
                "cannot check whether a file changed during its release, and will try again: {error}"
            );
            remaining.push(release);
        }
    }
    documents::put(transaction, &key, &remaining)
}

/// Requests the restore of a released file if its paths, tested extended attributes, owner, group or project
/// have changed since the check before the release, and the rule would no longer clearly release it.
fn restore_if_protected(
    context: &Context<'_>,
    release: UncheckedRelease,
    lookup: Lookup<Details>,
) -> Result<()> {
    let Lookup::Found(mut file) = lookup else { return Ok(()) };

    if !file.attributes.hsm.has(HS_RELEASED) {
        return Ok(());
    }

    // Test the rule again only if a user has changed the file. The release itself changes attributes such as
    // the pool. Without this check, every released file could fail the test and be restored.
    if hash_user_properties(&file) == release.user_properties_hash {
        return Ok(());
    }

    // Judge the file as if it were not released. The layout from before the release is unknown. The file is
    // restored unless the rule certainly still selects it.
    file.attributes.hsm.flags &= !HS_RELEASED;
    file.attributes.layout = None;
    if context.decider.decide_from_lustre(&file) == Verdict::Eligible {
        return Ok(());
    }

    // Unlike other actions, this does not check that the engine is still active. An engine that was replaced
    // during the release is the only one that knows of that release.
    context.ports.actions.restore(file.fid)?;
    let rule = &context.decider.rule.name;
    tracing::info!(
        rule,
        fid = %file.fid,
        "restoring a file whose path, owner, group, project or xattrs changed during its release; the rule \
         may no longer apply to the file"
    );
    Ok(())
}

/// Covers the properties with which a user can protect a file, and which a release leaves unchanged. Another
/// build may compute another hash, which can only cause a needless restore.
fn hash_user_properties(file: &Details) -> u64 {
    let mut hasher = DefaultHasher::new();
    (&file.paths, &file.xattrs).hash(&mut hasher);
    (file.attributes.uid, file.attributes.gid, file.attributes.project).hash(&mut hasher);
    hasher.finish()
}
