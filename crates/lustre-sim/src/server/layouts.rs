//! Changes to layouts and pools, their side effects on the HSM state, and the usage of the OSTs.

use std::{fs, io};

use lustreapi_sys::Fid;
use lustreapi_sys::abi::{HS_DIRTY, LOV_MAGIC_COMP_V1};

use super::state::{State, errno};
use crate::changelog::{Kind, flags};
use crate::control::{LayoutChange, LayoutOutcome};
use crate::mdt::{Call, ClientId, Errno, File, StateSet};
use crate::protocol;
use crate::storage::{Layout, OstUsage, Placement, ost_uuid};

/// `LUSTRE_MIRROR_COUNT_MAX` up to Lustre 2.17.0.
const MAX_MIRRORS: usize = 16;
const STAT_BLOCK_BYTES: u64 = 512;

impl State {
    pub fn is_released(&self, fid: Fid) -> bool {
        self.fs.file(fid).is_some_and(File::released)
    }

    pub fn ost_usage(&self, index: u32) -> Option<OstUsage> {
        let ost = self.osts.targets().get(index as usize)?;
        let mut used_bytes = ost.other_bytes;
        for (fid, node) in &self.namespace.nodes {
            let copies =
                node.layout.iter().flat_map(Layout::mirrors).filter(|mirror| mirror.ost == index).count();
            if copies > 0
                && !self.is_released(*fid)
                && let Ok(statx) = self.tree.statx(*fid)
            {
                // Count at most the file's size, so that the backing file system's own overhead is not
                // included.
                let bytes = statx.stx_size.min(statx.stx_blocks * STAT_BLOCK_BYTES);
                used_bytes = used_bytes.saturating_add(bytes * copies as u64);
            }
        }
        Some(OstUsage {
            size_bytes: ost.size_bytes,
            used_bytes: used_bytes.min(ost.size_bytes),
            health: ost.health,
        })
    }

    /// Writes the files that replace `/proc/fs/lustre/lov/*/pools/*`.
    pub fn publish_pools(&self) -> io::Result<()> {
        let directory = self.tree.root().join(protocol::POOL_DIR);
        let draft = directory.with_extension("new");
        for pool in self.osts.pools() {
            fs::write(
                &draft,
                pool.osts.iter().map(|index| ost_uuid(self.fsname(), *index) + "\n").collect::<String>(),
            )?;
            fs::rename(&draft, directory.join(&pool.name))?;
        }
        Ok(())
    }

    pub fn change_layout(&mut self, fid: Fid, change: LayoutChange) -> Result<LayoutOutcome, Errno> {
        if change.placement().is_some_and(|placement| !self.osts.is_valid(placement, self.fs.behaviour())) {
            return Ok(LayoutOutcome::InvalidPlacement);
        }
        let node = self.namespace.nodes.get_mut(&fid).ok_or(Errno::NOENT)?;
        let Some(mut layout) = node.layout.clone() else {
            let LayoutChange::Set(placement) = change else { return Err(Errno::INVAL) };
            node.default_placement = Some(placement);
            return Ok(LayoutOutcome::Done);
        };
        if let Some(outcome) = self.obstacle(fid, &layout, &change) {
            return Ok(outcome);
        }
        let mut kind = Kind::Layout;
        let mut bytes = None;
        match change {
            LayoutChange::Set(placement) => layout = self.plain_layout(placement),
            LayoutChange::SetBytes(new) => bytes = Some(new),
            LayoutChange::Extend(placement) => {
                let used: Vec<_> = layout.mirrors().iter().map(|mirror| mirror.ost).collect();
                if used.len() == MAX_MIRRORS {
                    return Err(Errno::RANGE);
                }
                let ost = self.osts.allocate(&placement, &used);
                layout.extend(placement.pool, ost);
                self.renew_data_version(fid);
            }
            LayoutChange::Split { mirror_id } => {
                if !layout.split(mirror_id) {
                    return Ok(LayoutOutcome::NoSuchMirror);
                }
                self.renew_data_version(fid);
            }
            LayoutChange::Resync => {
                layout.resync();
                // A resync counts as a write, so it makes an archived file dirty.
                self.internal_call(ClientId(1), Call::Write { fid, version: None });
                self.log_change(fid, Kind::Truncate, 0);
                kind = Kind::Resync;
            }
            LayoutChange::Migrate { placement, .. } => {
                layout = self.plain_layout(placement);
                let had_current_copy =
                    self.fs.file(fid).is_some_and(|file| file.archived_version == file.data_version);
                self.renew_data_version(fid);
                // Since 2.16, a migration keeps the file releasable (LU-13048, LU-5896).
                if had_current_copy
                    && self.fs.behaviour().migration_keeps_releasable
                    && let Some(version) = self.fs.file(fid).map(|file| file.data_version)
                {
                    self.internal_call(ClientId(1), Call::SetArchivedVersion { fid, version });
                }
            }
        }
        *self.namespace.layout_mut(fid).ok_or(Errno::NOENT)? = layout;
        self.tree.known_mut(fid).ok_or(Errno::NOENT)?.layout = bytes;
        self.tree.touch_ctime(fid).map_err(errno)?;
        self.log_change(fid, kind, 0);
        self.log_hsm_state(fid);
        self.log_change(fid, Kind::Close, flags::OPENED_TO_WRITE);
        Ok(LayoutOutcome::Done)
    }

    /// Checks whether a layout change is impossible or unnecessary. If so, returns the outcome to report.
    fn obstacle(&self, fid: Fid, layout: &Layout, change: &LayoutChange) -> Option<LayoutOutcome> {
        use LayoutChange::{Migrate, Resync, Set, SetBytes, Split};
        match change {
            Set(_) | SetBytes(_) => None,
            Resync | Split { .. } if layout.mirrors().len() == 1 => Some(LayoutOutcome::NotMirrored),
            Resync if !layout.has_stale_mirror() => Some(LayoutOutcome::Done),
            _ if self.is_released(fid) => Some(LayoutOutcome::Released),
            Migrate { blocks_writers: true, .. } => None,
            _ => self.tree.has_writer(fid).then_some(LayoutOutcome::Busy),
        }
    }

    fn plain_layout(&mut self, placement: Placement) -> Layout {
        let ost = self.osts.allocate(&placement, &[]);
        Layout::plain(placement.pool, ost)
    }

    /// Gives a Data-on-MDT file a new data version if it has gained or lost an extended attribute.
    ///
    /// Up to Lustre 2.15, such a file uses its inode version as its data version (`mdt_data_version_get`,
    /// lustre/mdt/mdt_io.c), and a change of the extended attributes changes the inode version.
    pub(super) fn follow_inode_version(&mut self, fid: Fid) {
        let layout = self.tree.known(fid).and_then(|known| known.layout.as_deref());
        if self.fs.behaviour().inode_version_is_data_version
            && layout.is_some_and(has_data_on_mdt)
            && self.tree.check_for_other_xattrs(fid)
        {
            self.renew_data_version(fid);
        }
    }

    /// Gives a file a new data version, but does not mark it dirty. The MDT then rejects a release with
    /// EPERM.
    ///
    /// On Lustre, this happens when a file gains or loses OST objects, because the data version is computed
    /// from these objects.
    fn renew_data_version(&mut self, fid: Fid) {
        let was_dirty = self.fs.file(fid).is_some_and(|file| file.has(HS_DIRTY));
        self.internal_call(ClientId(1), Call::Write { fid, version: None });
        if !was_dirty {
            let set = StateSet { clear: HS_DIRTY.into(), ..StateSet::default() };
            self.internal_call(ClientId(1), Call::StateSet { fid, set });
        }
    }
}

/// Returns whether the first component of a `struct lov_comp_md_v1` has the pattern `LOV_PATTERN_MDT`.
fn has_data_on_mdt(layout: &[u8]) -> bool {
    const FIRST_COMPONENT_OFFSET: usize = 56;
    const PATTERN_MDT: u32 = 0x100;

    let word = |at: usize| Some(u32::from_ne_bytes(*layout.get(at..)?.first_chunk()?));
    let pattern = word(FIRST_COMPONENT_OFFSET).and_then(|offset| word(offset as usize + size_of::<u32>()));
    word(0) == Some(LOV_MAGIC_COMP_V1) && pattern.is_some_and(|pattern| pattern & PATTERN_MDT != 0)
}
