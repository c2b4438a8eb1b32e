//! Recovers records from the journal, appends to it, and rewrites it.
//!
//! Before the journal changes, the index stores the [`FileState`] that the journal will have. A journal that
//! is longer or newer than all stored states thus has records that the index lacks: the index is new, or
//! comes from a backup. Such a journal is never overwritten before its records have been recovered.

use std::fs::{self, DirBuilder, File, Metadata};
use std::io::{self, BufReader, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use coordinatool_policy_api::time::Uptime;
use coordinatool_policy_core::deleted::Evidence;
use coordinatool_policy_core::documents::{self, IndexerState};
use coordinatool_policy_core::ports::{self, BatchId, Index, PAGE_ROWS, Transaction};
use coordinatool_policy_core::{Fid, Step};
use coordinatool_system::atomic_file::PendingFile;
use coordinatool_system::files;
use serde::{Deserialize, Serialize};

use super::FILE_NAME;
use super::format::{self, Header, Reader};
use crate::schema::QueueNumber;
use crate::{Database, read, write};

const DOCUMENT_KEY: &str = "journal";
const TEMPORARY_PREFIX: &str = "deleted.new-";
/// The journal is rewritten when it has doubled and has grown by at least this much.
const MIN_GROWTH_BYTES: u64 = 1 << 20;
/// With no changes to append, the file is checked only once in this many steps.
const IDLE_STEPS_PER_CHECK: u32 = 60;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Index(#[from] ports::Error),
    #[error("its header is damaged; move the file away")]
    NoHeader,
    #[error("it is damaged at byte {offset}; save a copy, then cut off the rest with `truncate -s {offset}`")]
    Damaged { offset: u64 },
    #[error("its format version {0} is not supported; upgrade coordinatool-policy")]
    Version(u64),
    #[error(
        "it belongs to another file system, with the identity {0}; move it away, or change `journal_dir`"
    )]
    OtherFileSystem(String),
    #[error("it has records from another engine; stop that engine, and restart this one")]
    OtherEngine,
    #[error("other users can change the file or its directory; correct the owner and the mode")]
    NotPrivate,
}

type Result<T = ()> = std::result::Result<T, Error>;

/// Identifies one state of the journal file. Each rewrite chooses a new generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct FileState {
    generation: u64,
    bytes: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Document {
    /// The states in which the journal file may be. There are two after a rewrite, because a crash can leave
    /// either the old or the new file.
    extents: Vec<FileState>,
}

#[derive(Debug, Default)]
enum State {
    /// The state after a start or an error.
    #[default]
    NeedsRewrite,
    Rewriting(Rewrite),
    Appending {
        file_state: FileState,
        rewrite_at_bytes: u64,
    },
}

/// A new journal under a temporary name. It is written page by page, because it can be larger than memory.
#[derive(Debug)]
struct Rewrite {
    pending: PendingFile,
    file_state: FileState,
    after: Fid,
}

impl Rewrite {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file_state.bytes += bytes.len() as u64;
        self.pending.file().write_all(bytes)
    }
}

#[derive(Debug)]
pub struct Writer {
    database: Database,
    directory: PathBuf,
    file_system: String,
    state: State,
    idle_steps: u32,
}

impl Writer {
    /// Copies the journal into the index, unless the index already has all its records.
    pub fn recover(database: Database, directory: &Path, file_system: &str) -> Result<Self> {
        let indexer: IndexerState = documents::load(&database, IndexerState::KEY)?;
        indexer.check_file_system(file_system)?;
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let writer = Self {
            database,
            directory: directory.to_owned(),
            file_system: file_system.to_owned(),
            state: State::NeedsRewrite,
            idle_steps: 0,
        };
        if let Some((file, file_state)) = writer.open()?
            && !writer.is_in_index(file_state)?
        {
            tracing::info!("recovering the records of deleted files from {}", writer.path().display());
            writer.replay(file, indexer.uptime)?;
            writer.store_file_states(vec![file_state])?;
        }
        Ok(writer)
    }

    /// Does a bounded amount of work. The next steps after an error rewrite the journal.
    pub fn step(&mut self) -> Result<Step> {
        match std::mem::take(&mut self.state) {
            State::Appending { file_state, rewrite_at_bytes } if file_state.bytes < rewrite_at_bytes => {
                if let Some((file_state, step)) = self.append(file_state)? {
                    self.state = State::Appending { file_state, rewrite_at_bytes };
                    return Ok(step);
                }
            }
            State::Appending { .. } | State::NeedsRewrite => {
                self.state = State::Rewriting(self.start_rewrite()?)
            }
            State::Rewriting(rewrite) => self.state = self.continue_rewrite(rewrite)?,
        }
        Ok(Step::Busy)
    }

    pub(super) fn is_rewriting(&self) -> bool {
        !matches!(self.state, State::Appending { .. })
    }

    pub(super) fn path(&self) -> PathBuf {
        self.directory.join(FILE_NAME)
    }

    /// The file is opened for each use, to notice when it has been deleted or replaced.
    fn open(&self) -> Result<Option<(File, FileState)>> {
        check_private(&fs::metadata(&self.directory)?)?;
        let file = match File::options().read(true).write(true).open(self.path()) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            result => result?,
        };
        let metadata = file.metadata()?;
        check_private(&metadata)?;
        let (header, _) = Reader::open(BufReader::new(&file))?;
        if header.file_system != self.file_system {
            return Err(Error::OtherFileSystem(header.file_system));
        }
        Ok(Some((file, FileState { generation: header.generation, bytes: metadata.len() })))
    }

    fn is_in_index(&self, found: FileState) -> Result<bool> {
        let document: Document = documents::load(&self.database, DOCUMENT_KEY)?;
        Ok(document
            .extents
            .iter()
            .any(|known| known.generation == found.generation && known.bytes >= found.bytes))
    }

    /// Stores in the index which lengths and generations the journal file may have. Like every commit, this
    /// fails in a superseded engine, which therefore does not change the journal.
    fn store_file_states(&self, extents: Vec<FileState>) -> Result {
        Ok(documents::commit(&self.database, DOCUMENT_KEY, &Document { extents }, Transaction::default())?)
    }

    /// Copies the journal's records into the index. The uptimes of another index have no meaning in this one,
    /// so the grace periods start again at `uptime`.
    fn replay(&self, mut file: File, uptime: Uptime) -> Result {
        io::Seek::rewind(&mut file)?;
        let (_, mut reader) = Reader::open(BufReader::new(file))?;
        loop {
            let records = std::iter::from_fn(|| reader.next_record().transpose());
            let mut records = records.take(PAGE_ROWS).collect::<Result<Vec<_>>>()?;
            if records.is_empty() {
                return Ok(());
            }
            for deleted in records.iter_mut().filter_map(|(_, deleted)| deleted.as_mut()) {
                deleted.uptime = uptime;
                // The path can no longer be confirmed, because the necessary changelog records were queued in
                // the index that wrote this journal.
                if deleted.evidence == Evidence::Pending {
                    deleted.evidence = Evidence::Unproven;
                    deleted.logged = None;
                }
            }
            self.database.write(|connection| write::recover_deleted(connection, &records))?;
        }
    }

    /// Appends the next queued records to the journal file. Returns `None` if the file is missing or no
    /// longer has the `expected` length and generation; the file must then be rewritten. The generation is a
    /// number that each rewrite changes. On success, returns the file's new state, and whether more records
    /// are queued.
    fn append(&mut self, expected: FileState) -> Result<Option<(FileState, Step)>> {
        let batches = self
            .database
            .read(|connection| read::peek(connection, QueueNumber::JOURNAL, BatchId::default(), PAGE_ROWS))?;

        // With nothing to append, check only now and then that nobody has deleted or replaced the file.
        if batches.is_empty() && self.idle_steps < IDLE_STEPS_PER_CHECK {
            self.idle_steps += 1;
            return Ok(Some((expected, Step::Idle)));
        }
        self.idle_steps = 0;
        let Some((file, _)) = self.open()?.filter(|(_, found)| *found == expected) else { return Ok(None) };

        // The queue has only FIDs, so the journal gets each record as it is now.
        let fids: Vec<_> =
            batches.iter().flat_map(|batch| &batch.changes).map(|change| change.fid()).collect();
        let mut bytes = Vec::new();
        for (fid, deleted) in fids.iter().zip(self.database.deleted(&fids)?) {
            format::write_record(*fid, deleted.as_ref(), &mut bytes);
        }
        let file_state = FileState { bytes: expected.bytes + bytes.len() as u64, ..expected };

        if !batches.is_empty() {
            // Store the new length in the index before appending. In the other order, a crash could leave a
            // journal that is longer than the index expects. It would look as if another engine had written
            // it, or as if the index were outdated.
            self.store_file_states(vec![file_state])?;
            file.write_all_at(&bytes, expected.bytes)?;
            file.sync_data()?;

            // The FIDs leave the queue last, so that a crash loses none.
            let pop = batches.iter().map(|batch| batch.id).collect();
            self.database.commit(&Transaction { pop, ..Transaction::default() })?;
        }

        let was_page_full = fids.len() >= PAGE_ROWS;
        Ok(Some((file_state, if was_page_full { Step::Busy } else { Step::Idle })))
    }

    /// Returns the state of the present journal. Fails if replacing that journal would lose records.
    fn check_replaceable(&self) -> Result<Option<FileState>> {
        match self.open()? {
            Some((_, file_state)) if !self.is_in_index(file_state)? => Err(Error::OtherEngine),
            found => Ok(found.map(|(_, file_state)| file_state)),
        }
    }

    fn start_rewrite(&self) -> Result<Rewrite> {
        self.check_replaceable()?;
        for path in files::entries(&self.directory)? {
            if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(TEMPORARY_PREFIX)) {
                files::remove_if_there(&path)?;
            }
        }

        let generation = coordinatool_system::random()?;
        // With a fixed name, a superseded engine could rename the unfinished file of its successor.
        let temporary = self.directory.join(format!("{TEMPORARY_PREFIX}{generation:016x}"));
        let pending = PendingFile::open(&self.path(), temporary, File::options().write(true).mode(0o600))?;
        let mut rewrite =
            Rewrite { pending, file_state: FileState { generation, bytes: 0 }, after: Fid::default() };

        let header = Header { version: format::VERSION, file_system: self.file_system.clone(), generation };
        let mut bytes = Vec::new();
        format::write_header(&header, &mut bytes)?;
        rewrite.write(&bytes)?;
        Ok(rewrite)
    }

    /// Records that change during the rewrite stay queued, and are appended afterwards.
    fn continue_rewrite(&self, mut rewrite: Rewrite) -> Result<State> {
        let page = self.database.deleted_after(rewrite.after)?;
        let Some(last) = page.last() else { return self.finish_rewrite(rewrite) };
        let mut bytes = Vec::new();
        for deleted in &page {
            format::write_record(deleted.fid, Some(deleted), &mut bytes);
        }
        rewrite.write(&bytes)?;
        rewrite.after = last.fid;
        Ok(State::Rewriting(rewrite))
    }

    fn finish_rewrite(&self, rewrite: Rewrite) -> Result<State> {
        let file_state = rewrite.file_state;
        rewrite.pending.file().sync_all()?;

        // A crash can leave either file, so the index must accept both before the rename.
        self.store_file_states(self.check_replaceable()?.into_iter().chain([file_state]).collect())?;
        rewrite.pending.rename()?;
        File::open(&self.directory)?.sync_all()?;
        Ok(State::Appending {
            file_state,
            rewrite_at_bytes: file_state.bytes + file_state.bytes.max(MIN_GROWTH_BYTES),
        })
    }
}

/// Fails if other users can change the journal. A forged record could make the engine remove a copy, or
/// undelete it for another owner.
fn check_private(metadata: &Metadata) -> Result {
    let has_trusted_owner = [0, rustix::process::geteuid().as_raw()].contains(&metadata.uid());
    if has_trusted_owner && metadata.mode() & 0o022 == 0 { Ok(()) } else { Err(Error::NotPrivate) }
}
