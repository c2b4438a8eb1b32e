//! Combines field changes into a few `HSET` and `HDEL` commands with many fields each.
//!
//! All `HSET` commands are sent before the `HDEL` commands, which gives the right result unless a field is
//! set after it was removed. In that case the commands so far are finalized, and new ones are started.

use lustreapi_sys::Fid;
use redis::{Cmd, Pipeline};
use rustc_hash::FxHashSet;

use super::names::Hash;
use crate::redis::names;

/// Maximum number of fields per command, so that no command blocks redis for long.
const MAX_FIELDS_PER_COMMAND: usize = 512;
/// Approximate size of the protocol's framing around one argument.
const ARGUMENT_OVERHEAD_BYTES: usize = 8;
const HASHES: usize = Hash::ALL.len();

/// All commands of one kind on one hash. The last command can still grow.
#[derive(Debug, Default)]
struct Commands {
    list: Vec<Cmd>,
    /// Number of fields in the last command.
    last_fields: usize,
}

impl Commands {
    /// Returns the command to which the arguments of one more field must be added.
    fn for_next_field(&mut self, name: &str, key: &str) -> &mut Cmd {
        if self.list.is_empty() || self.last_fields == MAX_FIELDS_PER_COMMAND {
            let mut command = redis::cmd(name);
            command.arg(key);
            self.list.push(command);
            self.last_fields = 0;
        }
        self.last_fields += 1;
        let last = self.list.len() - 1;
        &mut self.list[last]
    }
}

/// The name of a hash field.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Name {
    /// A request, identified by its cookie and either its FID or its data FID.
    Request(u64, Fid),
    /// A note, identified by its name.
    Note(Box<str>),
}

impl Name {
    /// Adds the name as an argument, and returns its length.
    fn add_to(&self, command: &mut Cmd) -> usize {
        match self {
            Self::Request(cookie, fid) => {
                command.arg(names::field_bytes(*cookie, *fid).as_slice());
                names::FIELD_BYTES
            }
            Self::Note(name) => {
                command.arg(name.as_bytes());
                name.len()
            }
        }
    }
}

/// The hash changes of one transaction, as redis commands.
#[derive(Debug)]
pub struct Batch {
    /// The redis key of each hash.
    keys: [String; HASHES],
    set: [Commands; HASHES],
    removed: [Commands; HASHES],
    /// Fields removed since the commands were last finalized.
    removed_fields: FxHashSet<(Hash, Name)>,
    /// The finalized commands.
    complete: Vec<Cmd>,
    /// A reused buffer for encoding one value.
    value: Vec<u8>,
    bytes: usize,
}

impl Batch {
    /// Creates an empty batch. `key` returns the redis key of each hash.
    pub fn new(key: impl Fn(Hash) -> String) -> Self {
        Self {
            keys: Hash::ALL.map(key),
            set: Default::default(),
            removed: Default::default(),
            removed_fields: FxHashSet::default(),
            complete: Vec::new(),
            value: Vec::new(),
            bytes: 0,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.bytes() == 0
    }

    /// Returns the approximate encoded size in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets a field to the value that `write` appends.
    pub(super) fn set(&mut self, hash: Hash, name: Name, write: impl FnOnce(&mut Vec<u8>)) {
        let field = (hash, name);
        if !self.removed_fields.is_empty() && self.removed_fields.contains(&field) {
            self.finalize();
        }
        self.value.clear();
        write(&mut self.value);
        let command = self.set[hash as usize].for_next_field("HSET", &self.keys[hash as usize]);
        self.bytes += field.1.add_to(command) + self.value.len() + 2 * ARGUMENT_OVERHEAD_BYTES;
        command.arg(self.value.as_slice());
    }

    pub(super) fn remove(&mut self, hash: Hash, name: Name) {
        let command = self.removed[hash as usize].for_next_field("HDEL", &self.keys[hash as usize]);
        self.bytes += name.add_to(command) + ARGUMENT_OVERHEAD_BYTES;
        self.removed_fields.insert((hash, name));
    }

    fn finalize(&mut self) {
        for (set, removed) in self.set.iter_mut().zip(&mut self.removed) {
            self.complete.append(&mut set.list);
            self.complete.append(&mut removed.list);
        }
        self.removed_fields.clear();
    }

    /// Moves all commands to the end of `pipeline`.
    pub(super) fn move_to(&mut self, pipeline: &mut Pipeline) {
        self.finalize();
        for command in self.complete.drain(..) {
            pipeline.add_command(command);
        }
        self.bytes = 0;
    }
}
