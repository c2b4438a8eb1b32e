//! `--rebind`: moves copies to other FIDs, for example after the files were recreated from a backup.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use coordinatool_archive::{Adopt, Archive, Control, Error, Fid, FileSystem, Rebind, RebindMode};
use coordinatool_base::config::{LineKind, decode, lines};
use coordinatool_base::error::{Context, Result};
use coordinatool_destinations::{Locations, LustreFiles};
use coordinatool_system::files::read_whole;
use coordinatool_system::service::Failure;
use lustreapi_sys::ParseFidError;

use super::{ResultCounter, only_archive};
use crate::options::Options;
use crate::{system_failure, user_failure};

/// The limit on the size of a list, which is about 20 million lines.
const MAX_LIST_BYTES: u64 = 1 << 30;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFid {
    #[error(transparent)]
    Syntax(#[from] ParseFidError),
    #[error("{0} is not the FID of a file")]
    NotAFile(Fid),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RebindListError {
    #[error("{line}: expected two FIDs")]
    NotAPair { line: usize },
    #[error("{line}: {source}")]
    InvalidFid { line: usize, source: InvalidFid },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum OrderError {
    #[error(
        "{old} is the new FID in one line, and the old FID in a later line; move the line `{old} {new}` \
         above the earlier line. If the FIDs form a cycle, rebind one of the copies to a spare placeholder \
         file first"
    )]
    ReusedAsOld { old: Fid, new: Fid },
    #[error("{new} is the new FID of two lines; delete one of them")]
    RepeatedNew { new: Fid },
}

/// Gives the copy of each old FID to its new FID, in the given order. The syntax and the order of the whole
/// list are checked before anything changes. Except in a dry run, each destination without an owner becomes
/// the property of this file system.
pub(crate) fn rebind(
    options: &Options,
    locations: &Locations,
    operands: &[PathBuf],
    mount: &Path,
) -> Result<(), Failure> {
    let pairs = read_pairs(operands).map_err(user_failure)?;
    check_no_fid_is_reused(&pairs).map_err(user_failure)?;

    let archive =
        locations.open(only_archive(locations)?, &crate::open_mount(mount)?).map_err(user_failure)?;
    if !options.dry_run {
        // Before a mover records a file system as the owner of an archive, it normally checks that the copies
        // match existing files. The files with the old FIDs are gone, so trust the administrator's command
        // and skip that check.
        for index in 0..archive.destinations().len() {
            archive.adopt_destination(index, Adopt::IfItHoldsCopies).map_err(system_failure)?;
        }
    }

    let files = LustreFiles::open(mount).map_err(user_failure)?;
    let control = Control::new(&options.limits());
    let mut counter = ResultCounter::new(options);
    for (old, new) in pairs {
        let result = plan_unless_file_changes(&archive, &files, old, new, &control).and_then(|rebind| {
            if options.dry_run {
                println!("would rebind {old} to {new}");
                return Ok(());
            }
            rebind.run(&control)
        });
        counter.add(result.with_context(|| format!("cannot rebind {old} to {new}")))?;
    }
    counter.finish("rebound")
}

/// Parses the operands of `--rebind`: either an old and a new FID, or the path of a file with such pairs.
fn read_pairs(operands: &[PathBuf]) -> Result<Vec<(Fid, Fid)>> {
    if let [old, new] = operands {
        return Ok(vec![(parse_fid(&old.to_string_lossy())?, parse_fid(&new.to_string_lossy())?)]);
    }

    let name = operands[0].display();
    let text = read_whole(&operands[0], MAX_LIST_BYTES).with_context(|| format!("cannot read {name}"))?;
    Ok(parse_rebind_list(&text).map_err(|error| format!("{name}:{error}"))?)
}

/// Plans a rebind to the file `new`. Fails if that file is restored or changed during the planning.
///
/// Planning can recall a copy from tape, and users can read or write the file meanwhile. If the rebind went
/// ahead after that, no restore would fetch the rebound copy, and the next archive request for the file would
/// replace the copy.
fn plan_unless_file_changes<'a>(
    archive: &'a Archive,
    files: &LustreFiles,
    old: Fid,
    new: Fid,
    control: &Control,
) -> Result<Rebind<'a>, Error> {
    let placeholder = (files.inspect(new)?, files.residence(new)?);
    let rebind = archive.plan_rebind(old, new, RebindMode::Command, control)?;

    if (files.inspect(new)?, files.residence(new)?) != placeholder {
        let message = "the new file was read or changed during the rebind".to_owned();
        return Err(Error::Other { errno: libc::EEXIST, message });
    }
    Ok(rebind)
}

/// Rejects a list in which the new FID of one line appears again in a later line, as the old or the new FID.
/// This can happen after a reformat, because the new file system uses the same FIDs again.
fn check_no_fid_is_reused(pairs: &[(Fid, Fid)]) -> Result<(), OrderError> {
    let mut new_fids = HashSet::new();
    for &(old, new) in pairs {
        if new_fids.contains(&old) {
            return Err(OrderError::ReusedAsOld { old, new });
        }
        if !new_fids.insert(new) {
            return Err(OrderError::RepeatedNew { new });
        }
    }
    Ok(())
}

/// Parses lines of `OLD_FID NEW_FID`.
pub fn parse_rebind_list(text: &[u8]) -> Result<Vec<(Fid, Fid)>, RebindListError> {
    let mut pairs = Vec::new();
    for line in lines(&decode(text)) {
        let LineKind::Pair { key, value } = line.kind else {
            return Err(RebindListError::NotAPair { line: line.number });
        };
        let pair = parse_fid(key).and_then(|old| Ok((old, parse_fid(value)?)));
        pairs.push(pair.map_err(|source| RebindListError::InvalidFid { line: line.number, source })?);
    }
    Ok(pairs)
}

fn parse_fid(text: &str) -> Result<Fid, InvalidFid> {
    let fid: Fid = text.parse()?;
    // `fid_is_igif` and `fid_is_norm` (lustre_fid.h).
    match fid.seq {
        12..=0xffff_ffff | 0x2_0000_0400.. => Ok(fid),
        _ => Err(InvalidFid::NotAFile(fid)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fid_must_give_up_its_copy_before_it_gets_another() {
        let fid = |oid| Fid::new(0x2_0000_0401, oid, 0);
        let is_accepted = |pairs: [(u32, u32); 2]| {
            check_no_fid_is_reused(&pairs.map(|(old, new)| (fid(old), fid(new)))).is_ok()
        };

        assert!(is_accepted([(2, 3), (1, 2)]));
        for pairs in [[(1, 2), (2, 3)], [(1, 2), (2, 1)], [(1, 3), (2, 3)]] {
            assert!(!is_accepted(pairs), "{pairs:?}");
        }
    }

    #[test]
    fn a_list_is_accepted_or_rejected_as_a_whole() {
        let fid = |oid| Fid::new(0x2_0000_0401, oid, 0);
        let good = "\u{feff}# comment\r\n[0x200000401:0x1:0x0]\t0x200000401:0x2:0x0\r\n";
        assert_eq!(parse_rebind_list(good.as_bytes()), Ok(vec![(fid(1), fid(2))]));
        for bad in ["0x200000401:0x1:0x0", "a b", "0x200000401:0x1:0x0 0x200000007:0x1:0x0"] {
            let error = parse_rebind_list(format!("{good}{bad}").as_bytes()).unwrap_err();
            let (RebindListError::NotAPair { line } | RebindListError::InvalidFid { line, .. }) = error;
            assert_eq!(line, 3, "{bad}");
        }
    }
}
