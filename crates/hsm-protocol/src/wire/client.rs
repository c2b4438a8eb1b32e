//! The side of movers and of `coordinatool-client`: writes requests with the members and the order of the C client, reads
//! answers of both servers.

use coordinatool_base::json::{ObjectWriter, push_array, push_int};
use lustreapi_sys::Fid;
use lustreapi_sys::abi::HAL_VERSION;
use serde::de::MapAccess;

use super::EXTENSION_VERSION;
use super::item::{Accept, ItemError, ItemSeed, ItemStyle, next_fid, write_fid, write_item};
use super::value::{Any, Each, Integer, Member, Number, Text, next, skip, whole};
use crate::action::{ActionItem, RequestKey};
use crate::message::{Ehlo, EhloReply, Features, Lock};

/// Appends `ehlo`. Names and lists that are empty are left out, as are the extensions when no feature is set.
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
        let mut ours = ObjectWriter::new(object.key("coordinatool"), true);
        ours.int("version", EXTENSION_VERSION);
        for (name, set) in [("binary_data", ehlo.features.binary_data), ("lease", ehlo.features.lease)] {
            if set {
                ours.key(name).extend_from_slice(b"true");
            }
        }
        ours.end();
    }
    object.end();
}

/// Appends `recv`. Limits of -1 mean none.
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

/// Appends `done`, with all 64 bits of the cookie (C movers cut it to 32).
pub fn write_done(cookie: u64, dfid: Fid, status: i32, out: &mut Vec<u8>) {
    begin_done(cookie, dfid, status, out).end();
}

/// Appends `done` of a mover that cannot cancel what it was told to cancel: it goes on with that. A C server takes it for
/// the end, as from a C mover; ours knows by the extra member that it is none.
pub fn write_goes_on(cookie: u64, dfid: Fid, status: i32, out: &mut Vec<u8>) {
    begin_done(cookie, dfid, status, out).int("goes_on", 1).end();
}

/// Appends `done` of a copytool that succeeded while the MDT did not take its end: `status` is what the MDT said. A C server
/// takes it for any failure; ours knows by the extra member that the work is done.
pub fn write_unheard(cookie: u64, dfid: Fid, status: i32, out: &mut Vec<u8>) {
    begin_done(cookie, dfid, status, out).int("unheard", 1).end();
}

/// Appends `done` of a restore that found no usable copy, and whose error the library has not reported to the MDT.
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

/// Appends `lease`, which only servers that granted one in `ehlo` understand (C closes the connection).
pub fn write_lease(serial: u64, out: &mut Vec<u8>) {
    ObjectWriter::new(out, true).string("command", b"lease").wide("serial", serial).end();
}

/// Writes one `queue` bit by bit: the caller may send and empty the buffer between any two calls.
#[derive(Debug)]
pub struct QueueWriter {
    items: usize,
}

impl QueueWriter {
    /// Begins the message. With a file system the server refuses the items if it serves another one.
    ///
    /// The name is sent as `fsname`, which servers check. The C client sends it as `hal_fsname`, which none reads.
    pub fn begin(fsname: Option<&str>, out: &mut Vec<u8>) -> Self {
        ObjectWriter::new(out, true)
            .string_or_nothing("fsname", fsname.unwrap_or_default().as_bytes())
            .key("hsm_action_items")
            .push(b'[');
        Self { items: 0 }
    }

    /// Adds an item.
    pub fn item(&mut self, item: &ActionItem, out: &mut Vec<u8>) {
        if self.items > 0 {
            out.extend_from_slice(b", ");
        }
        self.items += 1;
        write_item(item, ItemStyle::WIRE_EXACT, out);
    }

    /// Items so far.
    pub fn len(&self) -> usize {
        self.items
    }

    /// Whether there is no item yet.
    pub fn is_empty(&self) -> bool {
        self.items == 0
    }

    /// Ends the message. The server acts only now.
    pub fn end(self, out: &mut Vec<u8>) {
        out.extend_from_slice(b"], \"command\": \"queue\"}");
    }
}

/// A server's refusal.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{} (status {status})", if error.is_empty() { "no detail" } else { error })]
pub struct Failure {
    /// Never 0. An errno, of either sign.
    pub status: i64,
    /// What the server said, may be empty.
    pub error: String,
}

/// A list of work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReceivedList {
    /// Archive id of all items.
    pub archive_id: u32,
    /// Flags of all items.
    pub flags: u64,
    /// Name of the file system.
    pub fsname: String,
    /// In the order of the server; cancels among them.
    pub items: Vec<ActionItem>,
}

/// An answer of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerMessage {
    /// To `ehlo`. A server that grants no lease gives 0 for it: C, and ours where the peer announced no feature.
    Ehlo(Result<EhloReply, Failure>),
    /// To `recv`.
    Recv(Result<ReceivedList, Failure>),
    /// To `done`. C also answers an `ehlo` with bad archive ids so.
    Done(Result<(), Failure>),
    /// To `queue`. Even with a failure some items may have been taken.
    Queue {
        /// How many were queued.
        enqueued: u64,
        /// How many the server knew already.
        skipped: u64,
        /// What went wrong.
        failure: Option<Failure>,
    },
    /// To `lock`.
    Lock(Result<(), Failure>),
    /// To `status`: what it says is read from, or shown as, the object itself.
    Status(Result<(), Failure>),
    /// To `lease`.
    Lease(Result<LeaseReply, Failure>),
}

/// A prolonged lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseReply {
    /// Of the request.
    pub serial: u64,
    /// Milliseconds from when that request was sent.
    pub lease_ms: u64,
}

/// Why an answer is none. The connection is out of step and must be closed.
#[derive(Debug, thiserror::Error)]
pub enum ReplyError {
    /// No JSON after all.
    #[error("invalid JSON from the server: {0}")]
    Json(#[from] serde_json::Error),
    /// No object, no `command`, or none that we know.
    #[error("answer of the server with unknown command `{0}`")]
    UnknownCommand(String),
    /// The answer to `recv` has no list, and no error either.
    #[error("answer to recv without `{0}`")]
    NoList(&'static str),
    /// A list of another version.
    #[error("list of version {0}, only {HAL_VERSION} is known")]
    ListVersion(i64),
    /// An item that cannot be understood. As a mover cannot tell the server which one, it takes none of the list.
    #[error("item {index} of the list: {error}")]
    Item {
        /// Which.
        index: usize,
        /// Why.
        error: ItemError,
    },
}

/// Reads one answer of a server.
pub fn parse_reply(object: &[u8]) -> Result<ServerMessage, ReplyError> {
    let fields = whole(object, Any(Fields::default()))?;
    fields.ok_or_else(|| ReplyError::UnknownCommand(String::new()))?.message()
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
    extensions: EhloReply,
}

fn int(number: Number) -> i64 {
    number.signed().unwrap_or(0)
}

fn count(number: Number) -> u64 {
    u64::try_from(int(number)).unwrap_or(0)
}

impl<'de> Member<'de> for Fields {
    fn member<A: MapAccess<'de>>(&mut self, key: &str, map: &mut A) -> Result<(), A::Error> {
        match key {
            "command" => self.command = next(map, Text)?,
            "status" => self.status = int(next(map, Integer)?),
            "error" => self.error = next(map, Text)?,
            "hsm_action_list" => self.list = next(map, ListFields::default())?,
            "enqueued" => self.enqueued = count(next(map, Integer)?),
            "skipped" => self.skipped = count(next(map, Integer)?),
            "serial" => self.serial = next(map, Integer)?.wide().unwrap_or(0),
            "lease_ms" => self.lease_ms = count(next(map, Integer)?),
            "coordinatool" => self.extensions = next(map, EhloReply::default())?.unwrap_or_default(),
            _ => skip(map)?,
        }
        Ok(())
    }
}

impl Fields {
    fn message(self) -> Result<ServerMessage, ReplyError> {
        let failure = (self.status != 0)
            .then(|| Failure { status: self.status, error: self.error.unwrap_or_default().into() });
        fn result<T>(failure: Option<Failure>, value: T) -> Result<T, Failure> {
            failure.map_or(Ok(value), Err)
        }
        let command = self.command.unwrap_or_default();
        Ok(match &*command {
            "ehlo" => ServerMessage::Ehlo(result(failure, self.extensions)),
            "recv" => ServerMessage::Recv(match failure {
                Some(failure) => Err(failure),
                None => Ok(self.list.ok_or(ReplyError::NoList("hsm_action_list"))?.list()?),
            }),
            "done" => ServerMessage::Done(result(failure, ())),
            "queue" => ServerMessage::Queue { enqueued: self.enqueued, skipped: self.skipped, failure },
            "lock" => ServerMessage::Lock(result(failure, ())),
            "status" => ServerMessage::Status(result(failure, ())),
            "lease" => {
                let lease = LeaseReply { serial: self.serial, lease_ms: self.lease_ms };
                ServerMessage::Lease(result(failure, lease))
            }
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
    /// All items, or the first bad one.
    items: Option<Result<Vec<ActionItem>, ReplyError>>,
}

impl<'de> Member<'de> for ListFields {
    fn member<A: MapAccess<'de>>(&mut self, key: &str, map: &mut A) -> Result<(), A::Error> {
        match key {
            "hal_version" => self.version = int(next(map, Integer)?),
            "hal_archive_id" => self.archive_id = next(map, Integer)?.narrow().unwrap_or(0),
            "hal_flags" => self.flags = next(map, Integer)?.wide().unwrap_or(0),
            "hal_fsname" => self.fsname = next(map, Text)?,
            "list" => {
                let mut good = Vec::new();
                let mut bad = None;
                let take = |item| match item {
                    Ok(item) => good.push(item),
                    Err(error) if bad.is_none() => bad = Some(ReplyError::Item { index: good.len(), error }),
                    Err(_) => {}
                };
                let is_list = next(map, Each(ItemSeed(Accept::Anything), take))?;
                self.items = is_list.then(|| bad.map_or(Ok(good), Err));
            }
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

/// What a server of ours adds to its answer to `ehlo`.
impl<'de> Member<'de> for EhloReply {
    fn member<A: MapAccess<'de>>(&mut self, key: &str, map: &mut A) -> Result<(), A::Error> {
        match key {
            "lease_ms" => self.lease_ms = count(next(map, Integer)?),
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

#[derive(Clone, Default)]
struct RefusedKey {
    cookie: Option<u64>,
    fid: Option<Fid>,
}

impl<'de> Member<'de> for RefusedKey {
    fn member<A: MapAccess<'de>>(&mut self, key: &str, map: &mut A) -> Result<(), A::Error> {
        match key {
            "hai_cookie" => self.cookie = next(map, Integer)?.wide(),
            "hai_fid" => self.fid = next_fid(map)?,
            _ => skip(map)?,
        }
        Ok(())
    }
}
