//! Fixed-size records that threads and forked children send through a pipe to the process that owns the
//! daemon connection.

use coordinatool_hsm_protocol::action::RequestKey;
use lustreapi_sys::{Fid, abi};

/// Size of a record in bytes. It must not exceed `PIPE_BUF`, so that writes are atomic.
pub(crate) const LEN: usize = 72;
const _: () = assert!(LEN <= libc::PIPE_BUF);

/// The first bytes of every record. They include the layout version.
const MAGIC: u32 = 0xC0DE_0001;

/// The event that a record reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The real begin succeeded.
    Begun,
    /// The real end was called.
    Ended,
    /// The attempt was abandoned without a report to the MDT.
    Abandoned,
    /// A restore found no usable copy. The error was not reported to the MDT, so the daemon decides what
    /// happens next.
    NoCopy,
    /// A child has forked while it was running the attempt. The record comes from the new process.
    Forked,
}

/// A report about one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Record {
    pub kind: Kind,
    pub key: RequestKey,
    /// The data FID that the copytool received.
    pub dfid: Fid,
    /// 0 or a positive errno.
    pub status: i32,
    /// The MDT did not accept the completion. Either the copytool succeeded but the real end failed, or the
    /// MDT has forgotten a restore that seemed to find no copy. See `is_unheard`.
    pub unheard: bool,
    /// An `HSMA_*` value.
    pub action: u32,
    /// The process that wrote the record.
    pub pid: i32,
}

impl Record {
    /// Returns whether the attempt acknowledges a cancel request.
    pub(crate) fn is_cancel(&self) -> bool {
        self.action == abi::HSMA_CANCEL
    }

    /// Returns the bytes for the pipe, padded with zeros. `decode` reads the fields in the same order.
    pub(crate) fn encode(&self) -> [u8; LEN] {
        let kind: u32 = match self.kind {
            Kind::Begun => 1,
            Kind::Ended => 2,
            Kind::Abandoned => 3,
            Kind::NoCopy => 4,
            Kind::Forked => 5,
        };

        // Both ends of the pipe are on one host, so the byte order is the native one.
        let mut out = [0; LEN];
        let mut at = 0;
        let mut put = |bytes: &[u8]| {
            out[at..at + bytes.len()].copy_from_slice(bytes);
            at += bytes.len();
        };

        put(&MAGIC.to_ne_bytes());
        put(&kind.to_ne_bytes());
        put(&self.key.cookie.to_ne_bytes());
        for fid in [self.key.fid, self.dfid] {
            put(&fid.seq.to_ne_bytes());
            put(&fid.oid.to_ne_bytes());
            put(&fid.ver.to_ne_bytes());
        }
        put(&self.status.to_ne_bytes());
        put(&self.pid.to_ne_bytes());
        put(&self.action.to_ne_bytes());
        put(&u32::from(self.unheard).to_ne_bytes());
        out
    }

    /// Returns `None` if the bytes are not a valid record.
    pub(crate) fn decode(bytes: &[u8; LEN]) -> Option<Self> {
        let mut rest = &bytes[..];
        if take_u32(&mut rest)? != MAGIC {
            return None;
        }

        let kind = match take_u32(&mut rest)? {
            1 => Kind::Begun,
            2 => Kind::Ended,
            3 => Kind::Abandoned,
            4 => Kind::NoCopy,
            5 => Kind::Forked,
            _ => return None,
        };

        let cookie = take(&mut rest).map(u64::from_ne_bytes)?;
        let fid = take_fid(&mut rest)?;
        let dfid = take_fid(&mut rest)?;
        let status = take(&mut rest).map(i32::from_ne_bytes)?;
        let pid = take(&mut rest).map(i32::from_ne_bytes)?;
        let action = take_u32(&mut rest)?;
        let unheard = take_u32(&mut rest)? != 0;
        Some(Self { kind, key: RequestKey { cookie, fid }, dfid, status, unheard, action, pid })
    }
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (first, tail) = rest.split_first_chunk::<N>()?;
    *rest = tail;
    Some(*first)
}

fn take_u32(rest: &mut &[u8]) -> Option<u32> {
    take(rest).map(u32::from_ne_bytes)
}

fn take_fid(rest: &mut &[u8]) -> Option<Fid> {
    let seq = take(rest).map(u64::from_ne_bytes)?;
    Some(Fid::new(seq, take_u32(rest)?, take_u32(rest)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_round_trip_with_all_bits_of_the_cookie() {
        for (kind, status, unheard, cancel) in [
            (Kind::Begun, 0, false, false),
            (Kind::Ended, 125, false, true),
            (Kind::Ended, 2, true, false),
            (Kind::Abandoned, -1, false, false),
            (Kind::NoCopy, 74, false, false),
            (Kind::Forked, 0, false, false),
        ] {
            let record = Record {
                kind,
                key: RequestKey { cookie: u64::MAX - 1, fid: Fid::new(0x2_0000_0402, u32::MAX, 7) },
                dfid: Fid::new(0x2_4000_0402, 3, 0),
                status,
                unheard,
                action: if cancel { abi::HSMA_CANCEL } else { abi::HSMA_RESTORE },
                pid: 4711,
            };
            assert_eq!(Record::decode(&record.encode()), Some(record));
        }
        assert_eq!(Record::decode(&[0; LEN]), None);
    }
}
