//! The client side of the protocol, used by movers and the command line. It writes the same members in the
//! same order as the C client, and parses replies from both our server and the C server.

use std::time::Duration;

use coordinatool_base::json::{ObjectWriter, push_array, push_int};
use lustreapi_sys::Fid;
use lustreapi_sys::abi::HAL_VERSION;
use serde::de::MapAccess;

use super::EXTENSION_VERSION;
use super::item::{Accept, ItemError, ItemSeed, ItemStyle, next_fid, write_fid, write_item};
use super::value::{Any, Each, Integer, Member, Number, Text, next, parse_complete, skip};
use crate::action::{ActionItem, RequestKey};
use crate::failover::{Epoch, Leadership};
use crate::message::{Ehlo, EhloReply, Features, Lock};
use crate::report::{MoverReport, UsedArchives};

/// Appends `ehlo`. Empty names and lists are omitted, as are the extensions if no feature is set.
pub fn write_ehlo(ehlo: &Ehlo, out: &mut Vec<u8>) {
    let mut object = ObjectWriter::new(out, true);
    object
        .string("command", b"ehlo")
        .string_or_nothing("fsname", ehlo.fsname.as_deref().unwrap_or_default().as_bytes());
    if let Some(items) = ehlo.hai_list.as_deref().filter(|items| !items.is_empty()) {
        push_array(object.key("hai_list"), items, |item, out| write_item(item, ItemStyle::WIRE_EXACT, out));
    }
    if !ehlo.archive_ids.is_empty() {
        push_array(object.key("archive_ids"), &ehlo.archive_ids, |id, out| push_int(out, i64::from(*id)));
    }
    object.string_or_nothing("id", ehlo.id.as_deref().unwrap_or_default().as_bytes());

    if ehlo.features != Features::default() {
        write_features(&ehlo.features, object.key("coordinatool"));
    }
    object.end();
}

/// Appends the object that announces our protocol extensions.
fn write_features(features: &Features, out: &mut Vec<u8>) {
    let Features { binary_data, lease, other_hosts, highest_epoch } = *features;
    let mut object = ObjectWriter::new(out, true);
    object.int("version", EXTENSION_VERSION);

    for (name, is_set) in [("binary_data", binary_data), ("lease", lease), ("other_hosts", other_hosts)] {
        if is_set {
            object.key(name).extend_from_slice(b"true");
        }
    }
    if let Some(epoch) = highest_epoch {
        object.wide("epoch", epoch.0);
    }
    object.end();
}

/// Appends `recv`. A limit of -1 means unlimited.
pub fn write_recv(max_archive: i32, max_restore: i32, max_remove: i32, max_bytes: u32, out: &mut Vec<u8>) {
    ObjectWriter::new(out, true)
        .string("command", b"recv")
        .int("max_archive", i64::from(max_archive))
        .int("max_restore", i64::from(max_restore))
        .int("max_remove", i64::from(max_remove))
        .int("max_bytes", i64::from(max_bytes))
        .end();
}

fn begin_done(cookie: u64, dfid: Fid, status: i32, out: &mut Vec<u8>) -> ObjectWriter<'_> {
    let mut object = ObjectWriter::new(out, true);
    write_fid::<true>(dfid, object.string("command", b"done").wide("hai_cookie", cookie).key("hai_dfid"));
    object.int("status", i64::from(status));
    object
}

/// Appends `done` with the full 64-bit cookie (C movers truncate it to 32 bits).
pub fn write_done(cookie: u64, dfid: Fid, status: i32, out: &mut Vec<u8>) {
    begin_done(cookie, dfid, status, out).end();
}

/// Appends a `done` which reports that the copytool cannot cancel the request and keeps running it. A C
/// server treats it as a completion, as it would from a C mover. Our server recognizes the `goes_on` member.
pub fn write_goes_on(cookie: u64, dfid: Fid, status: i32, out: &mut Vec<u8>) {
    begin_done(cookie, dfid, status, out).int("goes_on", 1).end();
}

/// Appends a `done` which reports that the copytool succeeded but the MDT did not accept the completion;
/// `status` is the MDT's error. A C server treats it as an ordinary failure. Our server recognizes from the
/// `unheard` member that the work was done.
pub fn write_unheard(cookie: u64, dfid: Fid, status: i32, out: &mut Vec<u8>) {
    begin_done(cookie, dfid, status, out).int("unheard", 1).end();
}

/// Appends `done` for a restore that found no usable copy and whose error the library has not reported to the
/// MDT.
pub fn write_withheld(cookie: u64, dfid: Fid, status: i32, out: &mut Vec<u8>) {
    begin_done(cookie, dfid, status, out).int("withheld", 1).end();
}

/// Appends `lock`.
pub fn write_lock(lock: Lock, out: &mut Vec<u8>) {
    let value = match lock {
        Lock::Unlocked => 0,
        Lock::Locked => 1,
        Lock::LockedQuit => 2,
    };
    ObjectWriter::new(out, true).string("command", b"lock").int("locked", value).end();
}

/// Appends `status`.
pub fn write_status(verbose: i64, out: &mut Vec<u8>) {
    ObjectWriter::new(out, true).string("command", b"status").int("verbose", verbose).end();
}

/// Appends `lease`. Send it only to a server that granted a lease in its `ehlo` reply; a C server closes the
/// connection.
pub fn write_lease(serial: u64, out: &mut Vec<u8>) {
    ObjectWriter::new(out, true).string("command", b"lease").wide("serial", serial).end();
}

/// Appends a report. It is a `lease` without a serial number, because a daemon that predates reports would
/// close the connection on an unknown command.
pub fn write_report(report: &MoverReport, out: &mut Vec<u8>) {
    let mut object = ObjectWriter::new(out, true);
    // Writing this plain struct to a vector cannot fail.
    let _ = serde_json::to_writer(object.string("command", b"lease").key("report"), report);
    object.end();
}

/// Writes one `queue` message incrementally. The caller may send and clear the buffer between any two calls.
#[derive(Debug)]
pub struct QueueWriter {
    items: usize,
}

impl QueueWriter {
    /// Starts the message. If `fsname` is given, a server for another file system rejects the items.
    ///
    /// The name is sent as `fsname`, which servers check. The C client sends it as `hal_fsname`, which no
    /// server reads.
    pub fn begin(fsname: Option<&str>, out: &mut Vec<u8>) -> Self {
        ObjectWriter::new(out, true)
            .string_or_nothing("fsname", fsname.unwrap_or_default().as_bytes())
            .key("hsm_action_items")
            .push(b'[');
        Self { items: 0 }
    }

    pub fn item(&mut self, item: &ActionItem, out: &mut Vec<u8>) {
        if self.items > 0 {
            out.extend_from_slice(b", ");
        }
        self.items += 1;
        write_item(item, ItemStyle::WIRE_EXACT, out);
    }

    /// Returns the number of items written so far.
    pub fn len(&self) -> usize {
        self.items
    }

    pub fn is_empty(&self) -> bool {
        self.items == 0
    }

    /// Finishes the message. The server processes no item before this.
    pub fn end(self, out: &mut Vec<u8>) {
        out.extend_from_slice(b"], \"command\": \"queue\"}");
    }
}

/// An error reply from the server.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{} (status {status})", if error.is_empty() { "no error message" } else { error })]
pub struct Failure {
    /// A nonzero errno, which may be positive or negative.
    pub status: i64,
    /// The server's error message, possibly empty.
    pub error: String,
}

/// An action list received from the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReceivedList {
    /// Archive id shared by all items.
    pub archive_id: u32,
    /// Flags shared by all items.
    pub flags: u64,
    pub fsname: String,
    /// The requests in the server's order, including cancel requests.
    pub items: Vec<ActionItem>,
}

/// A reply from the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerMessage {
    /// Reply to `ehlo`. The lease duration is 0 if the server grants no lease. A C server never grants one.
    /// Our server grants none to a peer that announced no features.
    Ehlo(Result<EhloReply, Failure>),
    Recv(Result<ReceivedList, Failure>),
    /// Reply to `done`. A C server also uses it to reject an `ehlo` with invalid archive ids.
    Done(Result<(), Failure>),
    /// Reply to `queue`. Some items may have been queued even if it reports a failure.
    Queue {
        /// Number of requests that were queued.
        enqueued: u64,
        /// Number of requests that were skipped as duplicates.
        skipped: u64,
        failure: Option<Failure>,
    },
    Lock(Result<(), Failure>),
    /// Reply to `status`. Callers read or display its content from the raw JSON object.
    Status(Result<(), Failure>),
    Lease(Result<LeaseReply, Failure>),
    /// Reply to a report.
    Report(Option<UsedArchives>),
}

/// Confirmation of a lease renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseReply {
    /// Serial number of the renewal.
    pub serial: u64,
    /// Lease duration in milliseconds, counted from when the renewal was sent.
    pub lease_ms: u64,
}

/// An invalid reply. The connection is out of sync and must be closed.
#[derive(Debug, thiserror::Error)]
pub enum ReplyError {
    #[error("invalid JSON from the server: {0}")]
    Json(#[from] serde_json::Error),
    /// The reply is not an object, or its `command` is missing or unknown.
    #[error("the server's reply has the unknown command `{0}`")]
    UnknownCommand(String),
    /// The reply to `recv` has neither a complete list nor an error.
    #[error("the recv reply has no `{0}`")]
    NoList(&'static str),
    #[error("unsupported action list version {0}; expected {HAL_VERSION}")]
    ListVersion(i64),
    /// An item is invalid. The protocol cannot reject a single item, so the mover rejects the whole list.
    #[error("invalid item {index} in the action list: {error}")]
    Item { index: usize, error: ItemError },
}

/// Parses one reply from a server.
pub fn parse_reply(object: &[u8]) -> Result<ServerMessage, ReplyError> {
    let fields = parse_complete(object, Any(Fields::default()))?;
    fields.ok_or_else(|| ReplyError::UnknownCommand(String::new()))?.into_message()
}

/// Returns whether the reply to a report shows that the daemon supports `cold_restores`, the deferred
/// restores that a mover gives back in a report.
pub(crate) fn takes_cold_restores(reply: &[u8]) -> bool {
    matches!(
        parse_complete(reply, Any(Fields::default())),
        Ok(Some(Fields { takes_cold_restores: true, .. }))
    )
}

#[derive(Default)]
struct Fields {
    command: Option<Box<str>>,
    status: i64,
    error: Option<Box<str>>,
    list: Option<ListFields>,
    enqueued: u64,
    skipped: u64,
    serial: u64,
    lease_ms: u64,
    ehlo_reply: EhloReply,
    used_archives: Option<UsedArchives>,
    takes_cold_restores: bool,
}

fn unless_failed<T>(failure: Option<Failure>, value: T) -> Result<T, Failure> {
    failure.map_or(Ok(value), Err)
}

fn int(number: Number) -> i64 {
    number.signed().unwrap_or(0)
}

fn count(number: Number) -> u64 {
    u64::try_from(int(number)).unwrap_or(0)
}

impl<'de> Member<'de> for Fields {
    fn parse_member<A: MapAccess<'de>>(&mut self, key: &str, map: &mut A) -> Result<(), A::Error> {
        match key {
            "command" => self.command = next(map, Text)?,
            "status" => self.status = int(next(map, Integer)?),
            "error" => self.error = next(map, Text)?,
            "hsm_action_list" => self.list = next(map, ListFields::default())?,
            "enqueued" => self.enqueued = count(next(map, Integer)?),
            "skipped" => self.skipped = count(next(map, Integer)?),
            "serial" => self.serial = next(map, Integer)?.as_u64_bits().unwrap_or(0),
            "lease_ms" => self.lease_ms = count(next(map, Integer)?),
            "used_archive_ids" => self.used_archives = map.next_value()?,
            "takes_cold_restores" => self.takes_cold_restores = int(next(map, Integer)?) != 0,
            "coordinatool" => self.ehlo_reply = next(map, EhloReply::default())?.unwrap_or_default(),
            _ => skip(map)?,
        }
        Ok(())
    }
}

impl Fields {
    /// Builds the reply that `command` names from the parsed members. A nonzero `status` becomes a `Failure`
    /// inside the reply, except in the reply to a report. An error is returned only for an unknown command,
    /// or for a successful `recv` without a valid list.
    fn into_message(self) -> Result<ServerMessage, ReplyError> {
        let failure = match self.status {
            0 => None,
            status => Some(Failure { status, error: self.error.unwrap_or_default().into() }),
        };

        let command = self.command.unwrap_or_default();
        Ok(match &*command {
            "ehlo" => ServerMessage::Ehlo(unless_failed(failure, self.ehlo_reply)),
            "recv" => ServerMessage::Recv(match failure {
                Some(failure) => Err(failure),
                None => Ok(self.list.ok_or(ReplyError::NoList("hsm_action_list"))?.list()?),
            }),
            "done" => ServerMessage::Done(unless_failed(failure, ())),
            "queue" => ServerMessage::Queue { enqueued: self.enqueued, skipped: self.skipped, failure },
            "lock" => ServerMessage::Lock(unless_failed(failure, ())),
            "status" => ServerMessage::Status(unless_failed(failure, ())),
            "lease" => {
                let lease = LeaseReply { serial: self.serial, lease_ms: self.lease_ms };
                ServerMessage::Lease(unless_failed(failure, lease))
            }
            "report" => ServerMessage::Report(self.used_archives),
            unknown => return Err(ReplyError::UnknownCommand(unknown.chars().take(64).collect())),
        })
    }
}

/// Members of `hsm_action_list`.
#[derive(Default)]
struct ListFields {
    version: i64,
    archive_id: u32,
    flags: u64,
    fsname: Option<Box<str>>,
    /// All items, or the error for the first invalid one.
    items: Option<Result<Vec<ActionItem>, ReplyError>>,
}

/// Parses the next value as a list of items. Returns `None` if it is not an array.
fn next_items<'de, A: MapAccess<'de>>(
    map: &mut A,
) -> Result<Option<Result<Vec<ActionItem>, ReplyError>>, A::Error> {
    let mut items = Vec::new();
    let mut first_error = None;
    let take = |item| match item {
        Ok(item) => items.push(item),
        Err(error) if first_error.is_none() => {
            first_error = Some(ReplyError::Item { index: items.len(), error })
        }
        Err(_) => {}
    };

    if !next(map, Each(ItemSeed(Accept::Anything), take))? {
        return Ok(None);
    }
    Ok(Some(first_error.map_or(Ok(items), Err)))
}

impl<'de> Member<'de> for ListFields {
    fn parse_member<A: MapAccess<'de>>(&mut self, key: &str, map: &mut A) -> Result<(), A::Error> {
        match key {
            "hal_version" => self.version = int(next(map, Integer)?),
            "hal_archive_id" => self.archive_id = next(map, Integer)?.as_u32_bits().unwrap_or(0),
            "hal_flags" => self.flags = next(map, Integer)?.as_u64_bits().unwrap_or(0),
            "hal_fsname" => self.fsname = next(map, Text)?,
            "list" => self.items = next_items(map)?,
            _ => skip(map)?,
        }
        Ok(())
    }
}

impl ListFields {
    fn list(self) -> Result<ReceivedList, ReplyError> {
        if self.version != i64::from(HAL_VERSION) {
            return Err(ReplyError::ListVersion(self.version));
        }
        let fsname = self.fsname.ok_or(ReplyError::NoList("hal_fsname"))?.into();
        let items = self.items.ok_or(ReplyError::NoList("list"))??;
        Ok(ReceivedList { archive_id: self.archive_id, flags: self.flags, fsname, items })
    }
}

/// Parses the extensions that our server adds to its `ehlo` reply.
impl<'de> Member<'de> for EhloReply {
    fn parse_member<A: MapAccess<'de>>(&mut self, key: &str, map: &mut A) -> Result<(), A::Error> {
        match key {
            "lease_ms" => self.lease_ms = count(next(map, Integer)?),
            "failover" => self.leadership = next(map, TermFields::default())?.map(TermFields::leadership),
            "refused" => {
                self.refused.clear();
                let take = |key| {
                    if let Some(RefusedKey { cookie: Some(cookie), fid: Some(fid) }) = key {
                        self.refused.push(RequestKey { cookie, fid });
                    }
                };
                next(map, Each(Any(RefusedKey::default()), take))?;
            }
            _ => skip(map)?,
        }
        Ok(())
    }
}

/// Members of `failover` in the `ehlo` reply.
#[derive(Default)]
struct TermFields {
    epoch: u64,
    timeout_ms: u64,
}

impl<'de> Member<'de> for TermFields {
    fn parse_member<A: MapAccess<'de>>(&mut self, key: &str, map: &mut A) -> Result<(), A::Error> {
        match key {
            "epoch" => self.epoch = count(next(map, Integer)?),
            "timeout_ms" => self.timeout_ms = count(next(map, Integer)?),
            _ => skip(map)?,
        }
        Ok(())
    }
}

impl TermFields {
    /// Returns the daemon's epoch and timeout. An invalid epoch becomes 0, which is lower than the epoch of
    /// every term.
    fn leadership(self) -> Leadership {
        let epoch = Epoch::checked(self.epoch).unwrap_or_default();
        Leadership { epoch, timeout: Duration::from_millis(self.timeout_ms) }
    }
}

#[derive(Clone, Default)]
struct RefusedKey {
    cookie: Option<u64>,
    fid: Option<Fid>,
}

impl<'de> Member<'de> for RefusedKey {
    fn parse_member<A: MapAccess<'de>>(&mut self, key: &str, map: &mut A) -> Result<(), A::Error> {
        match key {
            "hai_cookie" => self.cookie = next(map, Integer)?.as_u64_bits(),
            "hai_fid" => self.fid = next_fid(map)?,
            _ => skip(map)?,
        }
        Ok(())
    }
}
