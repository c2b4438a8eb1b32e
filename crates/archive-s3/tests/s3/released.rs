//! The archive directories and buckets that the movers of released versions have written.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use coordinatool_archive::posix::{Options, Posix};
use coordinatool_archive::{CopyState, DestinationView, OldDestinations, Origin, Stamp, reference};
use harness::{ReleasedSample, Value};

use super::*;

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let paths = directory.read_dir().unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// Returns the sample's directory and its bucket, which this uploads.
fn destinations(sample: &ReleasedSample, server: &S3Server) -> [impl Fn() -> Box<dyn Destination>; 2] {
    for file in files_below(&sample.path("bucket")) {
        let key = file.strip_prefix(sample.path("bucket")).unwrap();
        let metadata = fs::read_to_string(sample.path("bucket-metadata").join(key)).unwrap();
        let metadata: Vec<_> = metadata.lines().map(str::to_owned).collect();
        server.put(&format!("{}/{}", sample.commit, key.display()), &fs::read(&file).unwrap(), &metadata);
    }

    [false, true].map(|is_bucket| {
        move || -> Box<dyn Destination> {
            if is_bucket {
                return Box::new(
                    coordinatool_archive_s3::open(&server.url(&format!("{}/hsm", sample.commit)), "lustre")
                        .unwrap(),
                );
            }
            Box::new(Posix::new(&sample.path("archive"), Options::default()).for_file_system("lustre"))
        }
    })
}

/// Returns the FID of a file in `files.json`, its content, and what its restore expects.
fn parse(file: &Value) -> (Fid, Vec<u8>, Expected) {
    let fid = file["fid"].as_str().unwrap().parse().unwrap();
    let zeros = vec![0; file["zeros"].as_u64().unwrap() as usize];
    let content = [&zeros, file["text"].as_str().unwrap().as_bytes()].concat();

    let mut expected =
        Expected { size: Some(content.len() as u64), mtime: file["mtime"].as_i64(), ..Expected::default() };
    for (name, value) in file["xattrs"].as_object().unwrap() {
        let value = value.as_str().unwrap().as_bytes();
        match name.as_str() {
            Stamp::XATTR => expected.stamp = Some(Stamp::decode(fid, value).unwrap().unwrap()),
            "trusted.coordinatool.origin" => expected.origin = Some(Origin::parse(value).unwrap()),
            _ => expected.reference = Some(reference::current_among(&[(name, value.to_vec())], fid).unwrap()),
        }
    }
    (fid, content, expected)
}

fn restore(archive: &Archive, fid: Fid, expected: &Expected) -> Vec<u8> {
    let mut target = tempfile::tempfile().unwrap();
    let sources = archive.find_restore_sources(fid, expected).unwrap();
    assert!(sources.layout().unwrap().is_some());
    sources.restore(&target, &control()).unwrap();

    let mut content = Vec::new();
    target.read_to_end(&mut content).unwrap();
    content
}

#[test]
fn every_file_of_a_released_archive_is_restored() {
    let Some(site) = Site::start() else { return };
    for sample in ReleasedSample::all() {
        let files: Vec<_> = sample.files("files").iter().map(parse).collect();
        for open in destinations(&sample, &site.server) {
            let name = open().name().to_owned();
            let lustre = ModelFileSystem::new(open().owner().unwrap().unwrap_or(FileSystemId(1)));
            files.iter().for_each(|(fid, _, expected)| lustre.put(*fid, CopyState::Current, *expected));
            let archive =
                Archive::new(open(), None, lustre).with_views(vec![DestinationView::new("a", &[1], &name)]);
            archive.probe(Adopt::IfItHoldsCopies).unwrap();
            assert_eq!(open().list(None, 100).unwrap().len(), files.len(), "{name}");

            // Only versions with references have a trash. It holds the first version of one file.
            let has_trash = files.iter().any(|(_, _, expected)| expected.reference.is_some());
            let (emptied, result) = archive.empty_trash(0, Duration::ZERO);
            assert_eq!((emptied.deleted, result), (u64::from(has_trash), Ok(())), "{name}");

            for (fid, content, expected) in &files {
                assert!(open().stat(*fid).unwrap().unwrap().version.is_some(), "{fid} in {name}");
                assert!(restore(&archive, *fid, expected) == *content, "{fid} in {name}");
            }
        }
    }
}

#[test]
fn files_that_a_release_has_recovered_are_restored() {
    let Some(site) = Site::start() else { return };
    let mut restored = 0;
    for sample in ReleasedSample::all() {
        for open in destinations(&sample, &site.server) {
            let successor =
                super::open(&site.url("")).with_old_destinations(OldDestinations::new(vec![open()]));
            for (fid, content, expected) in sample.files("recovered").iter().map(parse) {
                assert!(restore(&successor, fid, &expected) == content, "{fid} in {}", open().name());
                restored += 1;
            }
        }
    }
    assert!(restored > 0);
}
