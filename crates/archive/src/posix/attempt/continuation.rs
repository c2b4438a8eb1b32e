//! Keeps the staged data of a large copy when its request is interrupted, and continues it in a later attempt.

use std::io;
use std::path::Path;

use super::{Attempt, CHECKPOINT, NEW, attempts_for, delete_staged};
use crate::posix::checkpoint::{self, Checkpoint, Content, Writer};
use crate::posix::tree::{self, DATA, if_exists, with_suffix};
use crate::posix::{NewFile, Posix, STAGING_DIRECTORIES, Volume};
use crate::transfer::{Copied, ErrorMapper, Segments, segment_bytes};
use crate::{Checksum, Control, Error, Metadata, NewCopy, Result};

impl<V: Volume> Attempt<'_, V> {
    /// Makes the staged data of an interrupted attempt this attempt's own, if it belongs to the same version of the
    /// file. Of several attempts that try this, the rename succeeds for only one.
    pub(super) fn take_over_partial_copy(&mut self, metadata: &Metadata) -> io::Result<Option<V::File>> {
        let Self { posix, fid, .. } = *self;
        if metadata.attributes.size <= segment_bytes(posix.options.chunk_bytes) {
            return Ok(None);
        }

        for other in attempts_for(posix, fid)? {
            let Some(found) = checkpoint_of_stopped(&posix.volume, &other) else { continue };
            if Some(found.content) != Content::of(metadata) {
                continue;
            }

            let staged = self.staged(NEW, DATA);
            if if_exists(posix.volume.rename(&with_suffix(&other, NEW), &staged))?.is_none() {
                continue;
            }
            self.staged_parts.push(DATA);
            let data = posix.volume.reopen(&staged, found.copied.bytes)?;
            self.save_checkpoint(Checkpoint { writer: Writer::this_process(), ..found });
            return Ok(Some(data));
        }
        Ok(None)
    }

    /// Copies the data that is still missing. If the request is interrupted, the staged data stays for the next
    /// attempt.
    pub(super) fn fill(
        &mut self,
        mut data: V::File,
        new: &NewCopy<'_>,
        failed: ErrorMapper<'_>,
        control: &Control,
    ) -> Result<(V::File, Checksum)> {
        let volume = &self.posix.volume;
        let result = self.start_of_missing_data(failed, control).and_then(|start| {
            let on_durable = &mut |copied| {
                if let Some(content) = Content::of(new.metadata) {
                    self.save_checkpoint(Checkpoint { content, copied, writer: Writer::this_process() });
                }
            };
            volume.fill(&mut data, Segments { start, on_durable }, new, failed, control)
        });

        match (result, self.checkpoint.take()) {
            (Ok(checksum), None) => Ok((data, checksum)),
            // The data is about to get the owner and mode of its file, and could then not be continued.
            (Ok(checksum), Some(_)) => {
                if_exists(volume.unlink(&self.staged(CHECKPOINT, ""))).map_err(failed)?;
                Ok((data, checksum))
            }
            (Err(Error::Cancelled), Some(checkpoint)) if control.is_interrupted() => {
                drop(data);
                self.save_checkpoint(Checkpoint { writer: Writer::Stopped, ..checkpoint });
                self.staged_parts.clear();
                Err(Error::Cancelled)
            }
            (Err(error), _) => Err(error),
        }
    }

    /// Reads the data that an earlier attempt has staged, and discards it if it is damaged. Nobody has had that file
    /// open in between, so a server could have lost its writes without reporting that.
    fn start_of_missing_data(&self, failed: ErrorMapper<'_>, control: &Control) -> Result<Copied> {
        let Some(Checkpoint { copied, .. }) = self.checkpoint else { return Ok(Copied::NOTHING) };
        let Self { posix, fid, .. } = *self;
        let path = self.staged(NEW, DATA);

        if posix.volume.read_copy(&path, copied.bytes, Some(copied.checksum), None, failed, control)?
            == copied.checksum
        {
            tracing::info!("continuing the copy of {fid} in {} after {} bytes", posix.name, copied.bytes);
            return Ok(copied);
        }

        tracing::warn!("the partial copy of {fid} in {} is damaged, so the copy begins again", posix.name);
        posix.volume.reopen(&path, 0).map_err(failed)?;
        Ok(Copied::NOTHING)
    }

    /// Neither an error nor a lost checkpoint harms the copy, so the file is not synced.
    fn save_checkpoint(&mut self, checkpoint: Checkpoint) {
        let volume = &self.posix.volume;
        let path = self.staged(CHECKPOINT, "");
        let saved = if_exists(volume.unlink(&path))
            .and_then(|_| volume.create(&path))
            .and_then(|mut file| file.write(checkpoint.to_string().as_bytes()));
        self.warn_on_error("store the checkpoint", saved);
        self.checkpoint = Some(checkpoint);
    }
}

/// Deletes the partial copies of all files that nobody is writing. Returns whether there was one.
pub(in crate::posix) fn delete_interrupted(posix: &Posix<impl Volume>) -> io::Result<bool> {
    let mut has_deleted = false;
    for directory in (0..STAGING_DIRECTORIES).map(|index| posix.staging_directory(index)) {
        for name in tree::names(&posix.volume, &directory)? {
            let Some(name_prefix) = name.strip_suffix(CHECKPOINT).map(|name| directory.join(name)) else {
                continue;
            };
            if checkpoint_of_stopped(&posix.volume, &name_prefix).is_some() {
                delete_staged(&posix.volume, &name_prefix)?;
                has_deleted = true;
            }
        }
    }
    Ok(has_deleted)
}

/// Returns the checkpoint of an attempt, if it can be read and its writer has stopped.
fn checkpoint_of_stopped(volume: &impl Volume, name_prefix: &Path) -> Option<Checkpoint> {
    let bytes = volume.read(&with_suffix(name_prefix, CHECKPOINT), checkpoint::MAX_BYTES).ok()?;
    Checkpoint::parse(&bytes).filter(|checkpoint| checkpoint.writer.has_stopped())
}
