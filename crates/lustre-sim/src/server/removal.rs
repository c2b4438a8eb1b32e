//! `LL_IOC_RMFID`, and the append-only flag of directories.

use std::fs;
use std::os::fd::BorrowedFd;

use lustreapi_sys::Fid;

use super::state::{State, errno};
use crate::mdt::{Errno, mdt_index_of};
use crate::protocol::fid_bytes;

const FID_BYTES: usize = 16;
const OBD_MAX_FIDS_IN_ARRAY: usize = 4096;
const FS_APPEND_FL: u32 = 0x20;

impl State {
    /// Takes and returns a `struct fid_array`. The reply is sorted by MDT (`lmv_rmfid`). If a file cannot be
    /// removed, the version field of its FID holds the negative errno (`ll_rmfid`).
    pub fn remove_fids(&mut self, array: &[u8]) -> Result<Vec<u8>, Errno> {
        let (header, fids) = array.split_at_checked(FID_BYTES).ok_or(Errno::INVAL)?;
        let mut fids: Vec<_> =
            fids.chunks(FID_BYTES).map(parse_fid).collect::<Option<_>>().ok_or(Errno::INVAL)?;
        if fids.len() > OBD_MAX_FIDS_IN_ARRAY {
            return Err(Errno::TOO_BIG);
        }
        fids.sort_by_key(|fid| mdt_index_of(*fid));

        let mut reply = header.to_vec();
        for fid in fids {
            let ver = self.remove_names(fid).map_or_else(|error| error.negative().cast_unsigned(), |()| 0);
            reply.extend(fid_bytes(Fid { ver, ..fid }));
        }
        Ok(reply)
    }

    /// Removes the names in the order of `trusted.link`, and stops at the first error. For each name, the MDT
    /// first checks whether the file is open (`mdt_rmfid_unlink`). It then checks whether the parent
    /// directory is append-only (`mdd_may_delete_entry`).
    fn remove_names(&mut self, fid: Fid) -> Result<(), Errno> {
        let node = self.namespace.nodes.get(&fid).ok_or(Errno::NOENT)?;
        let file_type = node.file_type;
        for link in node.links.clone() {
            if file_type.is_file() && self.tree.is_open(fid) {
                return Err(Errno::BUSY);
            }
            if self.namespace.append_only.contains(&link.parent) {
                return Err(Errno::PERM);
            }

            let path = self.tree.by_fid(link.parent).join(&link.name);
            if file_type.is_dir() { fs::remove_dir(path) } else { fs::remove_file(path) }.map_err(errno)?;
            self.process_notices();
        }
        Ok(())
    }

    /// Sets or clears a directory's append-only flag. Only [`Self::remove_fids`] respects the flag. The flag
    /// is not set on the backing directory, so that the backing directory can always be deleted.
    pub fn set_directory_flags(&mut self, directory: BorrowedFd<'_>, flags: u32) -> Result<(), Errno> {
        let fid = self.fid_of(directory, None)?;
        if flags & FS_APPEND_FL == 0 {
            self.namespace.append_only.remove(&fid);
        } else {
            self.namespace.append_only.insert(fid);
        }
        Ok(())
    }
}

fn parse_fid(bytes: &[u8]) -> Option<Fid> {
    let (seq, rest) = bytes.split_first_chunk()?;
    let (oid, ver) = rest.split_first_chunk()?;
    Some(Fid::new(
        u64::from_ne_bytes(*seq),
        u32::from_ne_bytes(*oid),
        u32::from_ne_bytes(*ver.first_chunk()?),
    ))
}
