//! Reads the kernel (KUC) pipe and splits its data into frames.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use lustreapi_sys::abi::{KUC_MAGIC, KUC_TRANSPORT_GENERIC, KUC_TRANSPORT_HSM};
use lustreapi_sys::kuc::{Frame, HEADER_LEN, next_frame};
use rustix::io::Errno;

/// Size of the read buffer, equal to the pipe's capacity.
const READ_BUFFER_BYTES: usize = 1 << 20;

/// The result of one read from the pipe.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ReadOutcome {
    /// Data was read, and more may be available.
    Data,
    /// The pipe is empty.
    Empty,
    /// No more data will arrive, for the given reason.
    Closed(String),
}

/// A non-blocking pipe and the buffered part of an incomplete frame.
#[derive(Debug)]
pub(super) struct Pipe {
    fd: OwnedFd,
    frames: Frames,
    chunk: Vec<u8>,
}

impl Pipe {
    /// Wraps a pipe, which must be positioned at a frame boundary.
    pub(super) fn new(fd: OwnedFd) -> Self {
        Self { fd, frames: Frames::default(), chunk: vec![0; READ_BUFFER_BYTES] }
    }

    /// Reads once and calls `on_list` for each complete action list.
    pub(super) fn read(&mut self, on_list: &mut dyn FnMut(Vec<u8>)) -> ReadOutcome {
        match rustix::io::read(&self.fd, &mut self.chunk) {
            Ok(0) => ReadOutcome::Closed("the kernel closed the copytool pipe".to_owned()),
            Ok(len) if self.frames.push(&self.chunk[..len], on_list) => {
                ReadOutcome::Closed("the file system is being unmounted".to_owned())
            }
            Ok(_) | Err(Errno::INTR) => ReadOutcome::Data,
            Err(Errno::AGAIN) => ReadOutcome::Empty,
            Err(errno) => ReadOutcome::Closed(format!("cannot read the kernel's copytool pipe: {errno}")),
        }
    }

    /// Returns whether no partial frame is buffered, so that another process can take over the pipe.
    pub(super) fn is_between_frames(&self) -> bool {
        self.frames.bytes.is_empty()
    }

    pub(super) fn into_fd(self) -> OwnedFd {
        self.fd
    }
}

impl AsFd for Pipe {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

/// Buffers an incomplete frame.
#[derive(Debug, Default)]
struct Frames {
    bytes: Vec<u8>,
}

impl Frames {
    /// Appends bytes and calls `on_list` for each complete action list. Returns whether the kernel announced
    /// an unmount.
    fn push(&mut self, more: &[u8], on_list: &mut dyn FnMut(Vec<u8>)) -> bool {
        self.bytes.extend_from_slice(more);

        let mut consumed = 0;
        let mut is_unmounting = false;
        loop {
            let rest = &self.bytes[consumed..];
            let (frame, length) = match next_frame(rest) {
                Ok(Some(frame_and_length)) => frame_and_length,
                // The rest of this frame comes with a later read.
                Ok(None) => break,
                // Continue at the next place that looks like a header, so that the later lists are not lost.
                Err(error) => {
                    let skip =
                        (1..rest.len()).find(|skip| may_begin_frame(&rest[*skip..])).unwrap_or(rest.len());
                    tracing::error!("{error}; skipping {skip} bytes of the copytool pipe");
                    consumed += skip;
                    continue;
                }
            };

            match frame {
                Frame::ActionList(payload) => on_list(payload.to_vec()),
                Frame::Shutdown => is_unmounting = true,
                Frame::Other { transport, msgtype } => {
                    tracing::debug!(
                        "skipping an unknown kernel message (type {msgtype}, transport {transport})"
                    );
                }
            }
            consumed += length;
        }

        self.bytes.drain(..consumed);
        is_unmounting
    }
}

/// Returns whether `bytes` could be the start of a valid frame, checking as much of the header as is
/// available.
fn may_begin_frame(bytes: &[u8]) -> bool {
    let magic = KUC_MAGIC.to_ne_bytes();
    let known = bytes.len().min(magic.len());
    bytes[..known] == magic[..known]
        && bytes.get(2).is_none_or(|t| [KUC_TRANSPORT_GENERIC, KUC_TRANSPORT_HSM].contains(t))
        && bytes.get(6..8).is_none_or(|len| usize::from(u16::from_ne_bytes([len[0], len[1]])) >= HEADER_LEN)
}

#[cfg(test)]
mod tests {
    use lustreapi_sys::abi::{HMT_ACTION_LIST, KUC_MSG_SHUTDOWN};
    use lustreapi_sys::kuc::frame;
    use rustix::pipe::{PipeFlags, pipe_with};

    use super::*;

    fn hal(payload: &[u8]) -> Vec<u8> {
        frame(KUC_TRANSPORT_HSM, HMT_ACTION_LIST, payload).unwrap()
    }

    /// liblustreapi up to 2.17 loses a message that arrives in two reads (LU-20183).
    #[test]
    fn frames_are_reassembled_for_any_chunk_size() {
        let bytes = [hal(&[1; 5000]), hal(b""), frame(9, 1, b"?").unwrap(), hal(&[2; 3])].concat();
        for part in [1, 7, 4096, bytes.len()] {
            let mut lists = Vec::new();
            let mut frames = Frames::default();
            for chunk in bytes.chunks(part) {
                assert!(!frames.push(chunk, &mut |list| lists.push(list)));
            }
            assert_eq!(lists, [vec![1; 5000], vec![], vec![2; 3]], "chunk size {part}");
            assert!(frames.bytes.is_empty());
        }
    }

    #[test]
    fn garbage_between_frames_is_skipped() {
        let bytes = [hal(b"one"), b"rubbish\x1crubbish\x1c".to_vec(), hal(b"two")].concat();
        for part in [1, 3, bytes.len()] {
            let mut lists = Vec::new();
            let mut frames = Frames::default();
            for chunk in bytes.chunks(part) {
                frames.push(chunk, &mut |list| lists.push(list));
            }
            assert_eq!(lists, [b"one".to_vec(), b"two".to_vec()], "chunk size {part}");
        }
    }

    /// The C coordinatool treats an unmount as success and then spins on the closed pipe.
    #[test]
    fn shutdown_is_reported_after_earlier_lists() {
        let (read_end, write_end) = pipe_with(PipeFlags::NONBLOCK).unwrap();
        let mut pipe = Pipe::new(read_end);
        let mut lists = Vec::new();
        assert_eq!(pipe.read(&mut |list| lists.push(list)), ReadOutcome::Empty);
        rustix::io::write(&write_end, &hal(b"last")).unwrap();
        assert_eq!(pipe.read(&mut |list| lists.push(list)), ReadOutcome::Data);
        assert_eq!(lists, [b"last"]);
        rustix::io::write(&write_end, &frame(KUC_TRANSPORT_GENERIC, KUC_MSG_SHUTDOWN, b"").unwrap()).unwrap();
        assert_eq!(
            pipe.read(&mut |_| ()),
            ReadOutcome::Closed("the file system is being unmounted".to_owned())
        );
        drop(write_end);
        assert_eq!(
            pipe.read(&mut |_| ()),
            ReadOutcome::Closed("the kernel closed the copytool pipe".to_owned())
        );
    }
}
