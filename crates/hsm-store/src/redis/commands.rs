//! Combines field changes into a few `HSET` and `HDEL` commands with many fields each, and encodes them
//! incrementally.
//!
//! All `HSET` commands are sent before the `HDEL` commands, which gives the right result unless a field is
//! set after it was removed. In that case the commands so far are finalized, and new ones are started.

use lustreapi_sys::Fid;
use rustc_hash::FxHashSet;

use super::names::Hash;
use super::transaction::{push_head, push_word, push_word_with};
use crate::redis::names;

/// Maximum number of fields per command, so that no command blocks redis for long.
const MAX_FIELDS_PER_COMMAND: usize = 512;
/// Buffer capacity that is kept for reuse.
const RETAINED_CAPACITY_BYTES: usize = 2 << 20;
const HASHES: usize = Hash::ALL.len();

/// The field count and end offset of one command's arguments. The last command can still grow.
#[derive(Debug, Clone, Copy, Default)]
struct Part {
    fields: usize,
    end: usize,
}

/// The encoded arguments of all commands of one kind on one hash.
#[derive(Debug, Default)]
struct Words {
    bytes: Vec<u8>,
    parts: Vec<Part>,
}

impl Words {
    /// Adds one field, whose arguments `write` encodes.
    fn field(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        write(&mut self.bytes);
        let end = self.bytes.len();
        match self.parts.last_mut() {
            Some(part) if part.fields < MAX_FIELDS_PER_COMMAND => {
                *part = Part { fields: part.fields + 1, end }
            }
            _ => self.parts.push(Part { fields: 1, end }),
        }
    }

    /// Moves the finished commands to `out`, and returns their number. `words` is the number of arguments per
    /// field.
    fn complete(&mut self, command: &[u8], key: &[u8], words: usize, out: &mut Vec<u8>) -> usize {
        let mut start = 0;
        for part in &self.parts {
            push_head(2 + words * part.fields, out);
            push_word(command, out);
            push_word(key, out);
            out.extend_from_slice(&self.bytes[start..part.end]);
            start = part.end;
        }
        let count = self.parts.len();
        self.clear();
        count
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(RETAINED_CAPACITY_BYTES);
        self.parts.clear();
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
    /// Encodes the name as a command argument.
    fn push(&self, out: &mut Vec<u8>) {
        match self {
            Self::Request(cookie, fid) => push_word(&names::field_bytes(*cookie, *fid), out),
            Self::Note(name) => push_word(name.as_bytes(), out),
        }
    }
}

/// The hash changes of one transaction, encoded as redis commands.
#[derive(Debug)]
pub struct Batch {
    /// The redis key of each hash.
    keys: [String; HASHES],
    set: [Words; HASHES],
    removed: [Words; HASHES],
    /// Fields removed since the commands were last finalized.
    removed_fields: FxHashSet<(Hash, Name)>,
    /// The finalized commands.
    complete: Vec<u8>,
    count: usize,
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
            count: 0,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.bytes() == 0
    }

    /// Returns the approximate encoded size in bytes.
    pub fn bytes(&self) -> usize {
        let open = self.set.iter().chain(&self.removed).map(|words| words.bytes.len());
        self.complete.len() + open.sum::<usize>()
    }

    /// Sets a field to the value that `write` appends.
    pub(super) fn set(&mut self, hash: Hash, name: Name, write: impl FnOnce(&mut Vec<u8>)) {
        let field = (hash, name);
        if !self.removed_fields.is_empty() && self.removed_fields.contains(&field) {
            let mut complete = std::mem::take(&mut self.complete);
            self.complete(&mut complete);
            self.complete = complete;
        }
        self.set[hash as usize].field(|out| {
            field.1.push(out);
            push_word_with(out, write);
        });
    }

    pub(super) fn remove(&mut self, hash: Hash, name: Name) {
        self.removed[hash as usize].field(|out| name.push(out));
        self.removed_fields.insert((hash, name));
    }

    /// Finalizes the open commands and appends them to `out`.
    fn complete(&mut self, out: &mut Vec<u8>) {
        for (at, key) in self.keys.iter().enumerate() {
            self.count += self.set[at].complete(b"HSET", key.as_bytes(), 2, out);
            self.count += self.removed[at].complete(b"HDEL", key.as_bytes(), 1, out);
        }
        self.removed_fields.clear();
    }

    /// Moves all encoded commands to `out`, and returns their number.
    pub fn take(&mut self, out: &mut Vec<u8>) -> usize {
        out.append(&mut self.complete);
        self.complete(out);
        std::mem::take(&mut self.count)
    }
}
