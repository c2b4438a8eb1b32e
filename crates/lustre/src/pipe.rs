//! The read end of the kernel's pipe, and the frames that come through it.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use lustreapi_sys::abi::{KUC_MAGIC, KUC_TRANSPORT_GENERIC, KUC_TRANSPORT_HSM};
use lustreapi_sys::kuc::{Frame, HEADER_LEN, next_frame};
use rustix::io::Errno;

/// Bytes read at a time: as much as the pipe holds at most.
const READ: usize = 1 << 20;

/// What a look into the pipe has found.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Got {
    /// There may be more.
    Some,
    /// It is empty.
    Nothing,
    /// Nothing comes any more, and why.
    End(String),
}

/// A pipe that does not block, and what was read of a frame that is not whole yet.
#[derive(Debug)]
pub(super) struct Pipe {
    fd: OwnedFd,
    frames: Frames,
    chunk: Vec<u8>,
}

impl Pipe {
    /// A frame begins at what is read first.
    pub(super) fn new(fd: OwnedFd) -> Self {
        Self { fd, frames: Frames::default(), chunk: vec![0; READ] }
    }

    /// Reads once, and hands over each list that is whole.
    pub(super) fn read(&mut self, list: &mut dyn FnMut(Vec<u8>)) -> Got {
        match rustix::io::read(&self.fd, &mut self.chunk) {
            Ok(0) => Got::End("the pipe of the kernel was closed".to_owned()),
            Ok(len) if self.frames.push(&self.chunk[..len], list) => {
                Got::End("the file system is being unmounted".to_owned())
            }
            Ok(_) | Err(Errno::INTR) => Got::Some,
            Err(Errno::AGAIN) => Got::Nothing,
            Err(errno) => Got::End(format!("cannot read the pipe of the kernel: {errno}")),
        }
    }

    /// Whether another process may go on reading.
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

/// Bytes of the pipe that are not a whole frame yet.
#[derive(Debug, Default)]
struct Frames {
    bytes: Vec<u8>,
}

impl Frames {
    /// Takes bytes as they come and hands over each list that is complete. Returns whether the kernel says that the file
    /// system is being unmounted.
    fn push(&mut self, more: &[u8], list: &mut dyn FnMut(Vec<u8>)) -> bool {
        self.bytes.extend_from_slice(more);
        let mut at = 0;
        let mut shutdown = false;
        loop {
            match next_frame(&self.bytes[at..]) {
                Ok(Some((frame, len))) => {
                    match frame {
                        Frame::ActionList(payload) => list(payload.to_vec()),
                        Frame::Shutdown => shutdown = true,
                        Frame::Other { transport, msgtype } => {
                            tracing::debug!("skipping kernel message {msgtype} of transport {transport}");
                        }
                    }
                    at += len;
                }
                Ok(None) => break,
                Err(error) => {
                    let rest = &self.bytes[at..];
                    let skip = (1..rest.len()).find(|skip| may_begin(&rest[*skip..])).unwrap_or(rest.len());
                    tracing::error!("{error}: skipping {skip} bytes of the pipe");
                    at += skip;
                }
            }
        }
        self.bytes.drain(..at);
        shutdown
    }
}

/// Whether a frame may begin here, as far as there are bytes to tell.
fn may_begin(bytes: &[u8]) -> bool {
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

    /// liblustreapi up to 2.17 loses a message that is read in two parts (LU-20183).
    #[test]
    fn frames_may_come_in_any_parts() {
        let bytes = [hal(&[1; 5000]), hal(b""), frame(9, 1, b"?").unwrap(), hal(&[2; 3])].concat();
        for part in [1, 7, 4096, bytes.len()] {
            let mut lists = Vec::new();
            let mut frames = Frames::default();
            for chunk in bytes.chunks(part) {
                assert!(!frames.push(chunk, &mut |list| lists.push(list)));
            }
            assert_eq!(lists, [vec![1; 5000], vec![], vec![2; 3]], "parts of {part}");
            assert!(frames.bytes.is_empty());
        }
    }

    #[test]
    fn bytes_that_are_no_frame_cost_only_themselves() {
        let bytes = [hal(b"one"), b"rubbish\x1crubbish\x1c".to_vec(), hal(b"two")].concat();
        for part in [1, 3, bytes.len()] {
            let mut lists = Vec::new();
            let mut frames = Frames::default();
            for chunk in bytes.chunks(part) {
                frames.push(chunk, &mut |list| lists.push(list));
            }
            assert_eq!(lists, [b"one".to_vec(), b"two".to_vec()], "parts of {part}");
        }
    }

    /// C treats the end of the file system as success and spins on the closed pipe.
    #[test]
    fn the_end_is_told_after_what_came_before() {
        let (read_end, write_end) = pipe_with(PipeFlags::NONBLOCK).unwrap();
        let mut pipe = Pipe::new(read_end);
        let mut lists = Vec::new();
        assert_eq!(pipe.read(&mut |list| lists.push(list)), Got::Nothing);
        rustix::io::write(&write_end, &hal(b"last")).unwrap();
        assert_eq!(pipe.read(&mut |list| lists.push(list)), Got::Some);
        assert_eq!(lists, [b"last"]);
        rustix::io::write(&write_end, &frame(KUC_TRANSPORT_GENERIC, KUC_MSG_SHUTDOWN, b"").unwrap()).unwrap();
        assert_eq!(pipe.read(&mut |_| ()), Got::End("the file system is being unmounted".to_owned()));
        drop(write_end);
        assert_eq!(pipe.read(&mut |_| ()), Got::End("the pipe of the kernel was closed".to_owned()));
    }
}
