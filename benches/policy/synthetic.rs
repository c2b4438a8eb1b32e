//! Computed files with the attributes that Lustre has and a local tree lacks: FIDs, layouts and HSM states.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};

use coordinatool_policy_api::file::OstIndex;
use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::allocation::Allocation;
use coordinatool_policy_core::file::{ArchiveId, Attributes, CopyReference, Details, Entry, FileType, Hsm};
use coordinatool_policy_core::layout::{Layout, Mirror, Ost};
use coordinatool_policy_core::ports::{Directory, FileSystem, Listed, Lookup, Result};
use harness::Random;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_EXISTS};

/// The entries of each directory other than the root, unless [`FILES_PER_DIRECTORY`] is set.
pub const FAN_OUT: u32 = 100;
pub static FILES_PER_DIRECTORY: OnceLock<u32> = OnceLock::new();
pub const NOW: Timestamp = Timestamp(1_800_000_000);
pub const FIRST_SEQUENCE: u64 = 0x2_0000_0400;
const ROOT_SEQUENCE: u64 = 0x2_0000_0007;
const PROJECT_SEQUENCE: u64 = FIRST_SEQUENCE - 2;
const RUN_SEQUENCE: u64 = FIRST_SEQUENCE - 1;
/// The clients create files in turn, like a parallel job, so the files of a directory are far apart in the
/// index.
const CLIENTS: u32 = 500;
/// The number of entries in a batch, as in the engine's walker.
const BATCH_ENTRIES: usize = 16_384;

/// An entry of the tree `project-N/run-N/output-N.dat`.
#[derive(Debug, Clone, Copy)]
pub enum Node {
    Root,
    Project(u32),
    Run(u32),
    File(u32),
}

impl Node {
    pub fn fid(self) -> Fid {
        match self {
            Self::Root => Fid::new(ROOT_SEQUENCE, 1, 0),
            Self::Project(number) => Fid::new(PROJECT_SEQUENCE, number, 0),
            Self::Run(number) => Fid::new(RUN_SEQUENCE, number, 0),
            Self::File(number) => Fid::new(FIRST_SEQUENCE + u64::from(number % CLIENTS), number / CLIENTS, 0),
        }
    }

    fn of(fid: Fid) -> Self {
        match fid.seq {
            ROOT_SEQUENCE => Self::Root,
            PROJECT_SEQUENCE => Self::Project(fid.oid),
            RUN_SEQUENCE => Self::Run(fid.oid),
            _ => Self::File(fid.oid * CLIENTS + (fid.seq - FIRST_SEQUENCE) as u32),
        }
    }

    pub fn name(self) -> String {
        match self {
            Self::Root => String::new(),
            Self::Project(number) => format!("project-{number:04}"),
            Self::Run(number) => format!("run-{number:06}"),
            Self::File(number) => format!("output-{number:012}.dat"),
        }
    }

    pub fn entry(self, version: i64) -> Entry {
        let directory = || Attributes { file_type: FileType::Directory, ..Attributes::default() };
        let (parent, attributes) = match self {
            Self::Root => (Fid::default(), directory()),
            Self::Project(_) => (Self::Root.fid(), directory()),
            Self::Run(number) => (Self::Project(number / FAN_OUT).fid(), directory()),
            Self::File(number) => {
                (Self::Run(number / files_per_directory()).fid(), file_attributes(number, version))
            }
        };
        Entry { fid: self.fid(), parent, name: self.name().into_bytes(), attributes }
    }
}

fn files_per_directory() -> u32 {
    FILES_PER_DIRECTORY.get().copied().unwrap_or(FAN_OUT)
}

/// Files are up to a year old and 16 GiB large. 90% are archived, and 20% have four stripes.
fn file_attributes(number: u32, version: i64) -> Attributes {
    let mut random = Random::new(number.into());
    let time = Timestamp(NOW.0 - random.below(365 * 86_400) as i64);
    let first_ost = random.below(200) as u32;
    let stripes = if random.chance(20) { 4 } else { 1 };
    let osts = (first_ost..first_ost + stripes).map(OstIndex).collect();
    let archived = Hsm { flags: HS_EXISTS | HS_ARCHIVED, archive: ArchiveId(1) };
    let uid = 20_000 + random.below(1000) as u32;
    let size = random.below(16 << 30) >> random.below(24);
    Attributes {
        permissions: 0o644,
        uid,
        gid: 20_000,
        project: Some(1000),
        links: 1,
        size,
        allocation: Allocation::Final(size.next_multiple_of(4096)),
        atime: time,
        mtime: time,
        ctime: Timestamp(time.0 + version),
        hsm: if random.chance(90) { archived } else { Hsm::default() },
        layout: Some(Layout {
            mirrors: vec![Mirror { pools: vec!["capacity".to_owned()], osts, ..Mirror::default() }],
        }),
        ..Attributes::default()
    }
}

pub struct Synthetic {
    pub files: u32,
    /// A listing gives each archived file the reference of `coordinatool-mover`, with a random checksum.
    pub has_references: bool,
    /// Changes with each lookup, because the indexer does not write an unchanged row.
    pub version: AtomicI64,
}

impl Synthetic {
    pub fn new(files: u32) -> Self {
        Self { files, has_references: false, version: AtomicI64::new(1) }
    }

    pub fn any_file(&self, random: &mut Random) -> Node {
        Node::File(random.below(self.files.into()) as u32)
    }

    fn listed_entry(&self, node: Node) -> Entry {
        let mut entry = node.entry(0);
        let file = &mut entry.attributes;
        if self.has_references && file.hsm.has_current_copy() {
            let mut random = Random::new((entry.fid.seq << 24) ^ u64::from(entry.fid.oid));
            let generation = file.mtime.0.cast_unsigned() * 1_000_000_000 + random.below(1 << 42);
            let checksum = (random.below(1 << 32) << 32) | random.below(1 << 32);
            file.reference = Some(CopyReference { generation, size: file.size, checksum, mtime: file.mtime });
        }
        entry
    }

    fn children(&self, directory: Node) -> Vec<Node> {
        let runs = self.files.div_ceil(files_per_directory());
        let below = |number: u32, each: u32, total: u32| number * each..total.min((number + 1) * each);
        match directory {
            Node::Root => (0..runs.div_ceil(FAN_OUT)).map(Node::Project).collect(),
            Node::Project(number) => below(number, FAN_OUT, runs).map(Node::Run).collect(),
            Node::Run(number) => below(number, files_per_directory(), self.files).map(Node::File).collect(),
            Node::File(_) => Vec::new(),
        }
    }
}

impl FileSystem for Synthetic {
    fn root(&self) -> Fid {
        Node::Root.fid()
    }

    fn list(
        &self,
        directories: &[Fid],
        sink: &mut dyn FnMut(Vec<Listed>) -> Result<()>,
    ) -> Result<Vec<Result<()>>> {
        let nodes: Vec<_> = directories.iter().flat_map(|fid| self.children(Node::of(*fid))).collect();
        for batch in nodes.chunks(BATCH_ENTRIES) {
            sink(batch.iter().map(|node| Listed::Complete(self.listed_entry(*node))).collect())?;
        }
        Ok(vec![Ok(()); directories.len()])
    }

    fn complete(&self, files: &[&Entry]) -> Vec<Result<Attributes>> {
        assert!(files.is_empty(), "the listing is complete");
        Vec::new()
    }

    fn lack_paths(&self, fids: &[Fid]) -> Vec<bool> {
        vec![false; fids.len()]
    }

    fn mdt_of(&self, _: Fid) -> Result<MdtIndex> {
        unreachable!("no rule acts")
    }

    fn look_up(&self, fids: &[Fid]) -> Vec<Result<Lookup<Entry>>> {
        let version = self.version.fetch_add(1, Ordering::Relaxed);
        fids.iter().map(|fid| Ok(Lookup::Found(Node::of(*fid).entry(version)))).collect()
    }

    fn inspect(&self, _: &[Fid], _: &[String]) -> Vec<Result<Lookup<Details>>> {
        unreachable!("no rule acts")
    }

    fn look_up_directories(&self, _: &[Fid]) -> Vec<Result<Directory>> {
        unreachable!("no file is deleted")
    }

    fn entry_at(&self, _: &[u8]) -> Result<Option<Entry>> {
        unreachable!("no file is deleted")
    }

    fn osts(&self) -> Result<Vec<Ost>> {
        unreachable!("no rule has a watermark")
    }
}
