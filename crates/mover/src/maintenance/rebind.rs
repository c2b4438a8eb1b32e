//! `--rebind`: moves copies to other FIDs, for example after the files were recreated from a backup.

use std::io;
use std::path::{Path, PathBuf};

use coordinatool_archive::{Control, Expected, Fid};
use coordinatool_base::config::{LineKind, decode, lines};
use coordinatool_lustre::mount::Mount;
use coordinatool_lustre::transfer;
use coordinatool_system::files::read_whole;
use coordinatool_system::service::Failure;

use super::{Tally, only_archive};
use crate::destinations::Locations;
use crate::file_properties::{LustreResult, set_stamp};
use crate::options::Options;

/// About 20 million lines.
const MAX_LIST_BYTES: u64 = 1 << 30;

pub fn rebind(
    options: &Options,
    locations: &Locations,
    operands: &[PathBuf],
    mount: &Path,
) -> Result<(), Failure> {
    let pairs = if let [old, new] = operands {
        vec![(parse_fid(&old.to_string_lossy())?, parse_fid(&new.to_string_lossy())?)]
    } else {
        let name = operands[0].display();
        let text = read_whole(&operands[0], MAX_LIST_BYTES)
            .map_err(|error| format!("cannot read {name}: {error}"))?;
        parse_rebind_list(&text).map_err(|error| format!("{name}:{error}"))?
    };
    let mount = crate::open_mount(mount)?;
    let archive = locations.open(only_archive(locations)?, mount.fsname())?;
    let control = Control::new(&options.limits());
    let mut tally = Tally::new(options);
    for (old, new) in pairs {
        let result = if options.dry_run {
            archive.locate(old, &Expected::default()).map(|_| println!("would rebind {old} to {new}"))
        } else {
            archive.rebind(old, new, &control).and_then(|()| clear_stamp(&mount, new))
        };
        tally.add(result.map_err(|error| format!("cannot rebind {old} to {new}: {error}")))?;
    }
    tally.finish("rebound")
}

/// The stamp describes the file's former copy, and would reject the new one as outdated.
fn clear_stamp(mount: &Mount, fid: Fid) -> coordinatool_archive::Result<()> {
    match transfer::open(mount, fid) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        file => set_stamp(&file.or_cannot("open the new file")?, fid, None),
    }
}

/// Parses lines of `OLD_FID NEW_FID`. An error starts with the line number.
pub fn parse_rebind_list(text: &[u8]) -> Result<Vec<(Fid, Fid)>, String> {
    let parse = |kind| match kind {
        LineKind::Pair { key, value } => Ok((parse_fid(key)?, parse_fid(value)?)),
        _ => Err("expected two FIDs".to_owned()),
    };
    let text = decode(text);
    lines(&text).map(|line| parse(line.kind).map_err(|error| format!("{}: {error}", line.number))).collect()
}

fn parse_fid(text: &str) -> Result<Fid, String> {
    let fid = text.parse::<Fid>().map_err(|error| error.to_string())?;
    // `fid_is_igif` and `fid_is_norm` (lustre_fid.h).
    match fid.seq {
        12..=0xffff_ffff | 0x2_0000_0400.. => Ok(fid),
        _ => Err(format!("{fid} is not the FID of a file")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_accepted_or_rejected_as_a_whole() {
        let fid = |oid| Fid::new(0x2_0000_0401, oid, 0);
        let good = "\u{feff}# comment\r\n[0x200000401:0x1:0x0]\t0x200000401:0x2:0x0\r\n";
        assert_eq!(parse_rebind_list(good.as_bytes()), Ok(vec![(fid(1), fid(2))]));
        for bad in ["0x200000401:0x1:0x0", "a b", "0x200000401:0x1:0x0 0x200000007:0x1:0x0"] {
            assert!(parse_rebind_list(format!("{good}{bad}").as_bytes()).unwrap_err().starts_with("3:"));
        }
    }
}
