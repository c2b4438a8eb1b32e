//! Released files whose copy is not in the archive: lost data, unless somebody finds it elsewhere.
//!
//! A copytool that finds no copy ends the restore with ENOENT (`lhsmtool_posix.c`, `ct_restore`). It says the same when the file
//! is gone, and so does an MDT that has forgotten the request. So the file is looked at: when it is there and still released, the
//! failed request is kept until the file is restored or an operator forgets it, whatever else fails.

use super::Mdt;
use super::retries::Then;
use crate::hsm::action::{Kind, RequestKey};
use crate::hsm::context::Context;
use crate::hsm::effect::Effects;
use crate::hsm::errno::ENOENT;
use crate::hsm::lustre_call::LustreCall;
use crate::hsm::table::Handle;

/// Files whose copies are missing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MissingCopies {
    /// How many.
    pub count: u64,
    /// Paths below the mount, or FIDs, of the first ones.
    pub files: Vec<String>,
}

impl Mdt {
    /// A request has ended for good with this status: was there no copy to restore?
    pub fn look_for_copy(&mut self, cx: &mut Context, handle: Handle, status: i32, effects: &mut Effects) {
        let request = cx.table.at(handle);
        let (key, kind) = (request.key(), request.kind);
        if kind != Kind::Restore || status != ENOENT || !cx.config.ask_lustre {
            return;
        }
        self.keep_failed(cx, handle, "", ENOENT, Then::NoCopy, effects);
        let target = cx.table.target(handle);
        if self.failed.all.contains_key(&target) {
            let number = self.failed.sought.ask(&mut cx.table, key, target);
            effects.ask(LustreCall::Released { key, number });
        }
    }

    /// Whether a file is released, and where it is.
    pub(super) fn copy_looked_for(
        &mut self,
        cx: &Context,
        key: RequestKey,
        number: u64,
        released: Result<Option<String>, i32>,
        effects: &mut Effects,
    ) {
        let Some(target) = self.failed.sought.take(&key, number) else { return };
        match released {
            Ok(Some(path)) => {
                let path = if path.is_empty() { key.fid.to_string() } else { path };
                tracing::error!(
                    %key, path,
                    "DATA LOST: this file is released, and the archive has no copy of it. Look for the copy elsewhere; `lfs \
                     hsm_set --lost` makes readers fail at once"
                );
                if let Some(failure) = self.failed.all.get_mut(&target) {
                    failure.missing = Some(path);
                    self.failed.expendable.remove(&failure.order);
                    self.store_failure(cx, &target, effects);
                }
            }
            Ok(None) | Err(ENOENT) => self.clear_failure(target, effects),
            Err(errno) => {
                tracing::warn!(%key, errno, "no copy was found, and its MDT does not say whether that matters")
            }
        }
    }
}
