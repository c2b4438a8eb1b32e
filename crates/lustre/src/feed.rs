//! Converts a listing of the MDTs' requests into reconciliation steps.

use coordinatool_hsm_protocol::reconcile::{Listed, ListedStatus, Reconcile};

use super::active_requests::{Data, LogStatus, Record, State};
use super::listing::{Contents, Reader, Summary};

/// Maximum number of records that are passed to the coordinator in one event, so that a long listing does not
/// hold up the daemon's event loop.
const MAX_RECORDS_PER_STEP: usize = 256;
/// Number of input bytes parsed at a time. They contain at most about [`MAX_RECORDS_PER_STEP`] records.
const CHUNK_BYTES: usize = 64 << 10;

/// Converts the bytes of a listing into steps incrementally.
#[derive(Debug)]
pub struct Feed {
    reader: Reader,
    records: Vec<Record>,
}

impl Feed {
    /// Creates a converter for a listing of the file system `fsname`.
    pub fn new(fsname: &str) -> Self {
        Self { reader: Reader::new(fsname), records: Vec::new() }
    }

    /// Parses the next bytes, of any length, and returns the steps that are now complete.
    pub fn push(&mut self, bytes: &[u8]) -> Vec<Reconcile> {
        let mut steps = Vec::new();
        for part in bytes.chunks(CHUNK_BYTES) {
            self.reader.push(part, &mut self.records);
            self.flush_records(MAX_RECORDS_PER_STEP, &mut steps);
        }
        steps
    }

    /// Returns the contents of the lines that have been parsed so far.
    #[doc(hidden)]
    pub fn contents(&self) -> &Contents {
        self.reader.contents()
    }

    /// Ends the input. The last step is [`Reconcile::End`], or [`Reconcile::Abort`] if the listing is
    /// truncated or invalid.
    pub fn finish(mut self) -> (Vec<Reconcile>, Summary) {
        self.end()
    }

    /// Like [`Self::finish`], but [`Self::contents`] stays available.
    #[doc(hidden)]
    pub fn end(&mut self) -> (Vec<Reconcile>, Summary) {
        let (summary, is_complete) = self.reader.end(&mut self.records);
        let mut steps = Vec::new();
        self.flush_records(1, &mut steps);
        if summary.elsewhere > 0 {
            steps.push(Reconcile::Elsewhere(summary.elsewhere));
        }
        steps.push(last_step(&summary, is_complete));

        if summary.bad > 0 {
            tracing::warn!(
                lines = summary.bad,
                "skipped invalid lines in the MDT's request listing; the first is {}",
                first_error(&summary)
            );
        }
        (steps, summary)
    }

    fn flush_records(&mut self, at_least: usize, steps: &mut Vec<Reconcile>) {
        if self.records.len() < at_least {
            return;
        }
        let mut records = std::mem::take(&mut self.records).into_iter().peekable();
        while records.peek().is_some() {
            steps.push(Reconcile::Part(records.by_ref().take(MAX_RECORDS_PER_STEP).map(listed).collect()));
        }
    }
}

/// After [`Reconcile::End`], the coordinator assumes that the MDT has lost every request that is not in the
/// listing. A listing that is cut off or unreadable must not have that effect.
fn last_step(summary: &Summary, is_complete: bool) -> Reconcile {
    if !is_complete {
        let cause =
            summary.complaints.last().map_or("the last line is incomplete", |(_, error)| error.as_str());
        Reconcile::Abort(format!("the listing is cut off after {} lines: {cause}", summary.lines))
    } else if summary.bad > 0 && summary.records == 0 {
        Reconcile::Abort(format!("the listing contains no valid request record: {}", first_error(summary)))
    } else {
        Reconcile::End
    }
}

fn first_error(summary: &Summary) -> String {
    let (line, error) = summary.complaints.first().map_or((0, ""), |(line, error)| (*line, error.as_str()));
    format!("line {line}: {error}")
}

fn listed(record: Record) -> Listed {
    let (status, agent) = match record.state {
        State::Active { canceled: true, uuid, .. } => (ListedStatus::Cancelling, uuid),
        State::Active { canceled: false, uuid, .. } => (ListedStatus::Started, uuid),
        State::Logged(LogStatus::Waiting) => (ListedStatus::Waiting, Box::default()),
        State::Logged(LogStatus::Started) => (ListedStatus::Started, Box::default()),
        State::Logged(LogStatus::Canceled) => (ListedStatus::Cancelled, Box::default()),
        State::Logged(LogStatus::Failed | LogStatus::Succeed) => (ListedStatus::Ended, Box::default()),
    };
    Listed { item: record.item, truncated: record.data != Data::Whole, status, agent }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn active(oid: u64, data: &str) -> String {
        format!(
            "fid=[0x200000401:{oid:#x}:0x0] dfid=[0x200000401:{oid:#x}:0x0] compound/cookie=0x0/{oid:#x} \
             action=ARCHIVE archive#=1 flags=0x0 extent=0x0-0xffffffffffffffff gid=0x0 data=[{data}] \
             canceled=0 uuid=a-b done=0\n"
        )
    }

    fn logged(oid: u64, status: &str) -> String {
        format!(
            "lrh=[type=10680000 len=136 idx=1/3] fid=[0x200000401:{oid:#x}:0x0] \
             dfid=[0x200000401:{oid:#x}:0x0] compound/cookie=0x0/{oid:#x} action=ARCHIVE archive#=1 \
             flags=0x0 extent=0x0-0xffffffffffffffff gid=0x0 datalen=5 status={status} data=[7461673D61]\n"
        )
    }

    fn feed(text: &str) -> (Vec<Listed>, Reconcile) {
        let mut feed = Feed::new("lus");
        let mut steps = feed.push(text.as_bytes());
        steps.extend(feed.finish().0);
        let last = steps.pop().unwrap();
        let parts = steps.into_iter().flat_map(|step| match step {
            Reconcile::Part(records) if records.len() <= MAX_RECORDS_PER_STEP => records,
            other => panic!("{other:?}"),
        });
        (parts.collect(), last)
    }

    #[test]
    fn records_carry_their_status_and_agent() {
        let (listed, last) = feed(&format!("{}{}", active(1, "74616700"), active(2, "7461673D61")));
        assert_eq!(last, Reconcile::End);
        let short: Vec<_> = listed.iter().map(|l| (l.status, l.truncated, &*l.agent)).collect();
        assert_eq!(short, [(ListedStatus::Started, false, "a-b"), (ListedStatus::Started, true, "a-b")]);
        let states = ["WAITING", "STARTED", "FAILED", "CANCELED", "SUCCEED"];
        let text: String = states.iter().map(|status| logged(1, status)).collect();
        let found: Vec<_> = feed(&text).0.iter().map(|l| (l.status, l.truncated)).collect();
        use ListedStatus::{Cancelled, Cancelling, Ended, Started, Waiting};
        assert_eq!(found, [Waiting, Started, Ended, Cancelled, Ended].map(|status| (status, false)));
        let cancelled = active(1, "").replace("canceled=0", "canceled=1");
        assert_eq!(feed(&cancelled).0[0].status, Cancelling);
    }

    #[test]
    fn records_are_split_into_steps_in_order() {
        let text: String = (1..=2000).map(|oid| active(oid, "")).collect();
        let (listed, last) = feed(&text);
        assert_eq!(last, Reconcile::End);
        assert!(listed.iter().map(|l| u64::from(l.item.fid.oid)).eq(1..=2000));
    }

    /// A request that is missing from the listing is assumed to be gone, so a partial listing must never
    /// count as complete.
    #[test]
    fn an_incomplete_listing_aborts_the_reconciliation() {
        let whole = format!("{}{}", active(1, ""), active(2, ""));
        for text in [&whole[..whole.len() - 30], "bash: lctl: command not found\n", "\x01"] {
            assert!(matches!(feed(text).1, Reconcile::Abort(_)), "{text:?}");
        }
        let warned = format!("Warning: something\n{whole}");
        let (listed, last) = feed(&warned);
        assert_eq!((listed.len(), last), (2, Reconcile::End));
        assert_eq!(feed("").1, Reconcile::End);
    }
}
