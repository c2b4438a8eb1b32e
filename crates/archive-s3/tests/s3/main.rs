//! The S3 destination against a real server, behind a proxy that injects faults.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod access;
mod buckets;
mod catalog_files;
mod cold;
mod evidence;
mod faults;
mod objects;
mod released;
mod servers;
mod sparse;

use std::fs::File;
use std::io::{Read, Write};

use coordinatool_archive::model::ModelFileSystem;
use coordinatool_archive::{
    Adopt, Archive, Control, Destination, Expected, Fid, FileSystemId, Limits, Metadata, Result, Version,
};
use harness::s3::{Product, Proxy, S3Server};
use harness::{Random, TestDirectory};

const FID: Fid = Fid { seq: 0x2_0000_0401, oid: 1, ver: 0 };
const TWO_PARTS: usize = (17 << 20) + 5;

struct Site {
    archive: Archive,
    proxy: Proxy,
    server: S3Server,
    directory: TestDirectory,
}

impl Site {
    fn start() -> Option<Self> {
        Self::start_product(Product::Minio)
    }

    fn start_product(product: Product) -> Option<Self> {
        let directory = TestDirectory::new("s3");
        Some(Self::new(S3Server::start_product(product, directory.path())?, directory))
    }

    fn new(server: S3Server, directory: TestDirectory) -> Self {
        let proxy = Proxy::start(server.address());
        let archive = open(&server.url_through(proxy.address(), ""));
        archive.probe(Adopt::EvenIfEmpty).unwrap();
        Self { archive, proxy, server, directory }
    }

    /// Returns a new archive on the same server.
    fn emptied(self) -> Self {
        for key in self.server.keys("") {
            self.server.delete(&key);
        }
        Self::new(self.server, self.directory)
    }

    /// Returns the destination behind the proxy. Each of the `options` starts with `&`.
    fn url(&self, options: &str) -> String {
        self.server.url_through(self.proxy.address(), "") + options
    }

    /// Counts the requests with this start since the proxy's requests were last taken.
    fn count_requests(&self, start: &str) -> usize {
        self.proxy.take_requests().iter().filter(|line| line.starts_with(start)).count()
    }

    fn destination(&self) -> &dyn Destination {
        &*self.archive.destinations()[0]
    }

    fn store(&self, fid: Fid, content: &[u8]) -> Result<Version> {
        let (file, metadata) = source(content);
        self.archive.store(fid, &file, &metadata, &|| Ok(()), &control())
    }

    fn restore(&self, fid: Fid) -> Result<Vec<u8>> {
        self.restore_expecting(fid, &Expected::default())
    }

    fn restore_expecting(&self, fid: Fid, expected: &Expected) -> Result<Vec<u8>> {
        let mut target = tempfile::tempfile().unwrap();
        let located = self.archive.find_restore_sources(fid, expected)?;
        located.layout()?;
        located.restore(&target, &control())?;
        let mut content = Vec::new();
        target.read_to_end(&mut content).unwrap();
        Ok(content)
    }

    fn copies(&self) -> Vec<String> {
        self.server.keys("fs/0x")
    }

    /// No file of this site is alive, so everything in the trash is deleted.
    fn empty_trash(&self) {
        self.archive.empty_trash(0, std::time::Duration::ZERO).1.unwrap();
    }

    fn assert_empty(&self) {
        assert_eq!(self.server.keys(""), ["fs/coordinatool-archive", "fs/coordinatool-file-system-id"]);
        assert_eq!(self.server.unfinished_uploads(), [""; 0]);
    }
}

fn open(url: &str) -> Archive {
    Archive::new(
        Box::new(coordinatool_archive_s3::open(url, "fs").unwrap()),
        None,
        ModelFileSystem::new(FileSystemId(1)),
    )
}

/// The memory budget is smaller than one part.
fn control() -> Control {
    Control::new(&Limits::new(8 << 20, None))
}

fn source(content: &[u8]) -> (File, Metadata) {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(content).unwrap();
    let metadata = Metadata { attributes: (&file.metadata().unwrap()).into(), ..Metadata::default() };
    (file, metadata)
}

fn content(size: usize) -> Vec<u8> {
    Random::new(size as u64).bytes(size)
}
