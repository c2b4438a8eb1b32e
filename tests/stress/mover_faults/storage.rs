//! The destinations. The test reads and damages their copies without the mover's code.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::FSNAME;
use harness::s3::{Proxy, S3Server};
use lustreapi_sys::Fid;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    Directory,
    Bucket,
}

/// The destinations of the archive ids from 1.
pub const ARCHIVES: [&[Place]; 4] = [
    &[Place::Directory],
    &[Place::Bucket],
    &[Place::Directory, Place::Bucket],
    &[Place::Bucket, Place::Directory],
];
const REFERENCE: &str = "trusted.coordinatool.copy.";
const DIRECTORY_SIZE: &str = "size=1g";

pub struct Storage {
    pub server: S3Server,
    pub proxy: Proxy,
    root: PathBuf,
    lustre: PathBuf,
    is_tmpfs: bool,
}

impl Storage {
    pub fn start(directory: &Path, lustre: &Path) -> Option<Self> {
        let server = S3Server::start(directory)?;
        let root = directory.join("copies");
        fs::create_dir(&root).unwrap();
        let is_tmpfs = mount(&["-t", "tmpfs", "-o", DIRECTORY_SIZE, "none"], &root);
        if !is_tmpfs {
            harness::skip("needs to mount a tmpfs");
        }
        Some(Self {
            proxy: Proxy::start(server.address()),
            server,
            root,
            lustre: lustre.to_owned(),
            is_tmpfs,
        })
    }

    /// Returns the lines for coordinatool.conf.
    pub fn configuration(&self) -> String {
        let mut text = "archive_format v2".to_owned();
        for (id, places) in (1..).zip(ARCHIVES) {
            for place in places {
                let location = match place {
                    Place::Directory => self.root.display().to_string(),
                    Place::Bucket => self.server.url_through(self.proxy.address(), ""),
                };
                text += &format!("\ndestination {id} {location}");
            }
        }
        text
    }

    /// Shrinks the directory's file system until it is almost full, for the duration of `wait`.
    pub fn while_directory_is_full(&self, wait: impl FnOnce()) {
        if !self.is_tmpfs {
            return;
        }
        // This fails if a mover has written more in the meantime.
        let shrink = || {
            let usage = rustix::fs::statvfs(&self.root).unwrap();
            let blocks = usage.f_blocks - usage.f_bfree + 4;
            mount(&["-o", &format!("remount,nr_blocks={blocks}")], &self.root).then_some(())
        };
        harness::poll(harness::wait_limit(), shrink).expect("cannot shrink the tmpfs");
        wait();
        assert!(mount(&["-o", &format!("remount,{DIRECTORY_SIZE}")], &self.root));
    }

    /// Returns the content of the current copy.
    pub fn read(&self, place: Place, fid: &str) -> Option<Vec<u8>> {
        match place {
            Place::Directory => fs::read(self.path(fid)).ok(),
            Place::Bucket => self.server.get(&self.key(fid)?),
        }
    }

    /// Edits the current copy and keeps its metadata, as a failing disk would. `None` if there is no data.
    pub fn edit(&self, place: Place, fid: &str, edit: impl FnOnce(&mut Vec<u8>)) -> Option<()> {
        let mut content = self.read(place, fid).filter(|content| !content.is_empty())?;
        edit(&mut content);
        match place {
            Place::Directory => {
                let file = File::options().write(true).open(self.path(fid)).ok()?;
                let mtime = file.metadata().unwrap().modified().unwrap();
                file.set_len(content.len() as u64).unwrap();
                file.write_all_at(&content, 0).unwrap();
                file.set_modified(mtime).unwrap();
            }
            Place::Bucket => {
                let key = self.key(fid)?;
                self.server.put(&key, &content, &self.server.metadata(&key));
            }
        }
        Some(())
    }

    pub fn delete(&self, place: Place, fid: &str) -> Option<()> {
        match place {
            Place::Directory => fs::remove_file(self.path(fid)).ok(),
            Place::Bucket => self.key(fid).map(|key| self.server.delete(&key)),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        let fid: Fid = name.parse().unwrap();
        self.root.join(format!("{:04x}/{name}", (u64::from(fid.oid) ^ fid.seq) & 0xffff))
    }

    /// Returns the object that the file refers to, or else the newest one outside the trash.
    fn key(&self, fid: &str) -> Option<String> {
        let mut keys = self.server.keys(&format!("{FSNAME}/{fid}/"));
        if let Some(generation) = self.referenced_generation(fid)
            && let Some(key) = keys.iter().find(|key| key.contains(&generation))
        {
            return Some(key.clone());
        }

        let trash = self.server.keys(&format!("{FSNAME}/trash/{fid}/"));
        keys.retain(|key| trash.iter().all(|entry| entry.replace("trash/", "") != *key));
        keys.pop()
    }

    fn referenced_generation(&self, fid: &str) -> Option<String> {
        let path = self.lustre.join(".lustre/fid").join(fid);
        let mut buffer = [0; 4096];
        let length = rustix::fs::listxattr(&path, &mut buffer).ok()?;
        let names = String::from_utf8_lossy(&buffer[..length]).into_owned();
        let numbers = names.split('\0').filter_map(|name| name.strip_prefix(REFERENCE)?.parse::<u64>().ok());

        let length =
            rustix::fs::getxattr(&path, format!("{REFERENCE}{}", numbers.max()?), &mut buffer).ok()?;
        String::from_utf8_lossy(&buffer[..length]).split(' ').nth(4).map(str::to_owned)
    }

    /// Returns whether the trash has a copy with this content, which a restore can use.
    pub fn trash_holds(&self, place: Place, fid: &str, content: &[u8]) -> bool {
        match place {
            Place::Directory => {
                let group = fid.parse::<Fid>().unwrap().oid % 256;
                let entries = self.root.join(format!(".coordinatool/trash/{group:02x}/{fid}")).read_dir();
                let mut paths = entries.into_iter().flatten().map(|entry| entry.unwrap().path());
                paths.any(|path| fs::read(path).is_ok_and(|data| data == content))
            }
            Place::Bucket => {
                let entries = self.server.keys(&format!("{FSNAME}/trash/{fid}/"));
                entries
                    .iter()
                    .any(|entry| self.server.get(&entry.replace("trash/", "")).as_deref() == Some(content))
            }
        }
    }
}

fn mount(arguments: &[&str], path: &Path) -> bool {
    Command::new("mount").args(arguments).arg(path).output().is_ok_and(|output| output.status.success())
}
