//! Files that consist mostly of holes.
//!
//! `servers` runs these tests.

use std::os::unix::fs::{FileExt, MetadataExt};

use coordinatool_archive::{Checksum, Error};

use super::*;

/// Below the limit of ext4, on which the tests may run.
const SIZE: u64 = 8 << 40;

fn store_sparse(site: &Site, pieces: &[(u64, Vec<u8>)]) {
    let (file, mut metadata) = source(b"");
    file.set_len(SIZE).unwrap();
    for (offset, data) in pieces {
        file.write_all_at(data, *offset).unwrap();
    }
    metadata.attributes.size = SIZE;
    site.archive.store(FID, &file, &metadata, &|| Ok(()), &control()).unwrap();
}

fn restore_sparse(site: &Site, fid: Fid, size: u64, pieces: &[(u64, Vec<u8>)]) -> Result<()> {
    let target = tempfile::tempfile().unwrap();
    let expected = Expected { size: Some(size), ..Expected::default() };
    site.archive.find_restore_sources(fid, &expected)?.restore(&target, &control())?;

    let stat = target.metadata().unwrap();
    assert!(stat.len() == size && stat.blocks() * 512 < 64 << 20);
    for (offset, data) in pieces {
        let mut restored = vec![0; data.len()];
        target.read_exact_at(&mut restored, *offset).unwrap();
        assert!(restored == *data, "at {offset}");
    }
    Ok(())
}

pub fn holes_take_no_space_and_survive_a_rebind(site: &Site) {
    let new = Fid { oid: 2, ..FID };
    let small = vec![(5, content(100_000)), (SIZE - 3, content(3))];
    let large = vec![(1 << 30, content(9 << 20)), ((1 << 40) + 1, content(70_000))];
    for pieces in [Vec::new(), small, large] {
        store_sparse(site, &pieces);
        let data_bytes: usize = pieces.iter().map(|(_, data)| data.len()).sum();
        assert!(site.server.get(&site.copies()[0]).unwrap().len() < data_bytes + (8 << 20));

        site.archive.rebind_deleted_file(FID, new, &Expected::default(), &control()).unwrap();
        site.proxy.take_requests();
        restore_sparse(site, new, SIZE, &pieces).unwrap();
        // The limit counts one request for a small object, two for the header, and one for the data.
        assert!(site.count_requests("GET /archive/fs/0x") <= 4);

        site.archive.remove(new).unwrap();
        site.empty_trash();
        site.assert_empty();
    }
}

pub fn a_packed_object_is_verified_even_without_metadata(site: &Site) {
    let pieces = [(1 << 20, content(50_000))];
    store_sparse(site, &pieces);
    let key = &site.copies()[0];
    let (object, metadata) = (site.server.get(key).unwrap(), site.server.metadata(key));

    // A mover that cannot unpack the object finds the recorded length, so it compares the checksum, which
    // differs.
    assert!(metadata.contains(&format!("x-amz-meta-size: {}", object.len())));
    assert!(!metadata.contains(&format!("x-amz-meta-checksum: {}", Checksum::of(&object))));

    let mut moved_extent = object.clone();
    moved_extent[44] ^= 1;
    for metadata in [metadata, Vec::new()] {
        for damaged in [&moved_extent[..], &object[..object.len() - 1]] {
            site.server.put(key, damaged, &metadata);
            assert!(matches!(restore_sparse(site, FID, SIZE, &pieces), Err(Error::Damaged(_))));
        }
        site.server.put(key, &object, &metadata);
        restore_sparse(site, FID, SIZE, &pieces).unwrap();
    }

    // A user has downloaded the object, and the file is archived.
    site.store(FID, &object).unwrap();
    site.server.put(site.copies().last().unwrap(), &object, &[]);
    assert!(site.restore(FID).unwrap() == object);
}

pub fn the_stored_sample_is_restored(site: &Site) {
    let object = include_bytes!("../../../../tests/data/formats/s3-sparse-object-1");
    let mut file = vec![0; 3 << 20];
    file[4096..][..5].copy_from_slice(b"first");
    file[2 << 20..][..6].copy_from_slice(b"second");

    let key = format!("fs/0x200000401:0x1:0x0/17979cfe362a0000-{:016x}-00000000", Checksum::of(&file).0);
    let metadata =
        [format!("x-amz-meta-size: {}", object.len()), format!("x-amz-meta-sparse-size: {}", file.len())];
    site.server.put(&key, object, &metadata);
    assert!(site.restore(FID).unwrap() == file);
}
