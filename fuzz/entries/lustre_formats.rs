//! The binary structures that the policy engine reads from Lustre. The examples are captures from Lustre 2.17.57.

use coordinatool_policy_lustre::formats::acl::Acl;
use coordinatool_policy_lustre::formats::changelog::split_record;
use coordinatool_policy_lustre::formats::file_info::FileInfo;
use coordinatool_policy_lustre::formats::{layout, statfs, xattrs};

/// A record does not depend on the bytes after it, and a truncated one is rejected.
pub fn changelog(mut data: &[u8]) {
    while let Some((record, rest)) = split_record(data) {
        let length = data.len() - rest.len();
        assert_eq!(split_record(&data[..length]), Some((record.clone(), &[][..])));
        assert_eq!(split_record(&data[..length - 1]), None);
        assert!(record.changes.iter().flatten().all(|change| !change.fid().is_zero()));
        assert!(record.lost_names.iter().all(|lost| !lost.fid.is_zero() && !lost.link.name.is_empty()));
        data = rest;
    }
}

pub fn layout(data: &[u8]) {
    for mirror in layout::summarize(&layout::parse(data).unwrap_or_default(), 1 << 30).mirrors {
        assert!(mirror.osts.is_sorted_by(|one, next| one < next));
        assert!(mirror.pools.is_empty() || !mirror.osts.is_empty());
    }
}

pub fn xattrs(data: &[u8]) {
    xattrs::hsm(data);
    if let Some(acl) = Acl::parse(data) {
        acl.mode_limit();
        assert_eq!(Acl::parse(&acl.closed()).unwrap().mode(), acl.mode() & 0o700);
    }
    xattrs::project(data);
    xattrs::stripes(data);
    assert!(xattrs::links(data).iter().flatten().all(|link| !link.name.is_empty()));
}

pub fn replies(data: &[u8]) {
    statfs::parse(data);
    if let Some(file) = FileInfo::parse(data).filter(FileInfo::is_released) {
        assert!(file.attributes.layout.unwrap().mirrors.is_empty());
    }
}
