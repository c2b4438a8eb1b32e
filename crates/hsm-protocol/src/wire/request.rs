//! What peers ask the daemon.

use lustreapi_sys::Fid;
use serde::de::MapAccess;

use super::decoder::Decoder;
use super::fast_path;
use super::item::{Accept, ItemError, ItemSeed, next_fid};
use super::value::{Any, Each, Flag, Integer, Member, Number, Text, next, skip, whole};
use crate::action::ActionItem;
use crate::message::{Done, Ehlo, Features, Lock, Message, Queue, Recv};

/// Bytes of an id or of a file system's name. C knows no limit; host names have at most 64 characters.
pub(super) const NAME_BYTES: usize = 1024;
/// Archive ids in one `ehlo`: as many as Lustre allows for one agent (`LL_HSM_MAX_ARCHIVES_PER_AGENT`).
const ARCHIVE_IDS: usize = 1024;
/// `max_bytes` when it is not given (C 0.4).
const DEFAULT_MAX_BYTES: u64 = 1 << 20;
/// `verbose` when it is not given: `LLAPI_MSG_NORMAL`.
const DEFAULT_VERBOSE: i64 = 4;

/// Why a message cannot be answered: the connection is closed, as C does.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// No JSON after all.
    #[error("invalid JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// Another JSON value than an object.
    #[error("the message is not a JSON object")]
    NotAnObject,
    /// No `command`.
    #[error("the message has no `command`")]
    NoCommand,
    /// `command` is a number or the like.
    #[error("`command` is not a string")]
    CommandNotString,
    /// A command that nobody knows.
    #[error("unknown command `{0}`")]
    UnknownCommand(String),
    /// An id or file system name of more than 1024 bytes.
    #[error("`{0}` is longer than 1024 bytes")]
    NameTooLong(&'static str),
    /// More than 1024 archive ids.
    #[error("`archive_ids` has more than 1024 elements")]
    TooManyArchiveIds,
}

/// Reads one message of a peer.
pub fn parse_message(object: &[u8]) -> Result<Message, RequestError> {
    parse_message_with(object, |_, _, _| ())
}

/// The same, telling `bad_item` of each request in it that could not be read: the member it was in
/// (`hsm_action_items` or `hai_list`), its index there, and why. Good items are kept all the same, as C does.
pub fn parse_message_with(
    object: &[u8],
    bad_item: impl FnMut(&'static str, usize, &ItemError),
) -> Result<Message, RequestError> {
    match fast_path::message(object) {
        Some(message) => Ok(message),
        None => parse_any(object, bad_item),
    }
}

/// The next message, where it is one of those that come over and over, written as usual. [`Decoder::next_object`] has any.
pub fn next_known(decoder: &mut Decoder) -> Option<Message> {
    decoder.next_known(fast_path::front)
}

/// Reads any message.
pub(super) fn parse_any(
    object: &[u8],
    mut bad_item: impl FnMut(&'static str, usize, &ItemError),
) -> Result<Message, RequestError> {
    let fields = whole(object, Any(Fields { bad_item: Some(&mut bad_item), ..Fields::default() }))?;
    fields.ok_or(RequestError::NotAnObject)?.message()
}

/// Archive ids of a list: C takes what is no array for an empty one.
#[derive(Debug, Default)]
struct ArchiveIds {
    ids: Vec<u32>,
    bad: bool,
    too_many: bool,
}

impl ArchiveIds {
    fn push(&mut self, number: Number) {
        // As C: whatever is no integer counts as 0, which is no id.
        match number.signed().and_then(|id| i32::try_from(id).ok()) {
            Some(id) if id > 0 && self.ids.len() < ARCHIVE_IDS => self.ids.push(id as u32),
            Some(id) if id > 0 => self.too_many = true,
            _ => self.bad = true,
        }
    }
}

/// Our extensions in `ehlo`.
impl<'de> Member<'de> for Features {
    fn member<A: MapAccess<'de>>(&mut self, key: &str, map: &mut A) -> Result<(), A::Error> {
        match key {
            "binary_data" => self.binary_data = next(map, Flag)?,
            "lease" => self.lease = next(map, Flag)?,
            // Versions only ever add members, so there is nothing to compare.
            _ => skip(map)?,
        }
        Ok(())
    }
}

/// Is told of each item that cannot be read, as in [`parse_message_with`].
type BadItem<'f> = &'f mut dyn FnMut(&'static str, usize, &ItemError);

/// All members that any command has: the command itself may come last, as in the C client's `queue`.
#[derive(Default)]
struct Fields<'f> {
    bad_item: Option<BadItem<'f>>,
    command: Option<Option<Box<str>>>,
    id: Option<Box<str>>,
    fsname: Option<Box<str>>,
    archive_ids: ArchiveIds,
    hai_list: Option<Vec<ActionItem>>,
    features: Features,
    max_archive: Number,
    max_restore: Number,
    max_remove: Number,
    max_bytes: Number,
    cookie: Number,
    dfid: Option<Fid>,
    status: Number,
    goes_on: Number,
    unheard: Number,
    withheld: Number,
    items: Option<(Vec<ActionItem>, usize)>,
    locked: Number,
    verbose: Number,
    serial: Number,
}

impl<'de> Member<'de> for Fields<'_> {
    fn member<A: MapAccess<'de>>(&mut self, key: &str, map: &mut A) -> Result<(), A::Error> {
        match key {
            "max_archive" => self.max_archive = next(map, Integer)?,
            "max_restore" => self.max_restore = next(map, Integer)?,
            "max_remove" => self.max_remove = next(map, Integer)?,
            "max_bytes" => self.max_bytes = next(map, Integer)?,
            "hai_cookie" => self.cookie = next(map, Integer)?,
            "status" => self.status = next(map, Integer)?,
            "goes_on" => self.goes_on = next(map, Integer)?,
            "unheard" => self.unheard = next(map, Integer)?,
            "withheld" => self.withheld = next(map, Integer)?,
            "locked" => self.locked = next(map, Integer)?,
            "verbose" => self.verbose = next(map, Integer)?,
            "serial" => self.serial = next(map, Integer)?,
            "command" => self.command = Some(next(map, Text)?),
            "id" => self.id = next(map, Text)?,
            "fsname" => self.fsname = next(map, Text)?,
            "archive_ids" => {
                self.archive_ids = ArchiveIds::default();
                next(map, Each(Any(Integer), |number| self.archive_ids.push(number)))?;
            }
            "hai_list" => self.hai_list = Some(self.items(map, "hai_list", Accept::Anything)?.0),
            "hsm_action_items" => self.items = Some(self.items(map, "hsm_action_items", Accept::Requests)?),
            "hai_dfid" => self.dfid = next_fid(map)?,
            "coordinatool" => self.features = next(map, Features::default())?.unwrap_or_default(),
            _ => skip(map)?,
        }
        Ok(())
    }
}

impl Fields<'_> {
    /// A list of items, and how many were bad; as in C, what is no array counts as an empty one.
    fn items<'de, A: MapAccess<'de>>(
        &mut self,
        map: &mut A,
        member: &'static str,
        accept: Accept,
    ) -> Result<(Vec<ActionItem>, usize), A::Error> {
        let mut good = Vec::new();
        let mut bad = 0;
        let take = |item| match item {
            Ok(item) => good.push(item),
            Err(error) => {
                if let Some(tell) = &mut self.bad_item {
                    tell(member, good.len() + bad, &error);
                }
                bad += 1;
            }
        };
        next(map, Each(ItemSeed(accept), take))?;
        Ok((good, bad))
    }

    fn message(self) -> Result<Message, RequestError> {
        let command = self.command.as_ref().ok_or(RequestError::NoCommand)?;
        let command = command.as_deref().ok_or(RequestError::CommandNotString)?;
        match command {
            "ehlo" => self.ehlo(),
            "recv" => Ok(Message::Recv(self.recv())),
            "done" => Ok(self.done()),
            "queue" => {
                let fsname = name(self.fsname, "fsname")?;
                let (items, bad_items) = self.items.unzip();
                Ok(Message::Queue(Queue { fsname, items, bad_items: bad_items.unwrap_or(0) }))
            }
            // Absent and of another type both count as 0, which unlocks.
            "lock" => Ok(Message::Lock(match signed(self.locked, 0) {
                0 => Some(Lock::Unlocked),
                1 => Some(Lock::Locked),
                2 => Some(Lock::LockedQuit),
                _ => None,
            })),
            "status" => Ok(Message::Status { verbose: signed(self.verbose, DEFAULT_VERBOSE) }),
            "lease" => Ok(Message::Lease { serial: self.serial.wide().unwrap_or(0) }),
            unknown => Err(RequestError::UnknownCommand(unknown.chars().take(64).collect())),
        }
    }

    fn ehlo(self) -> Result<Message, RequestError> {
        if self.archive_ids.bad {
            return Ok(Message::EhloBadArchiveId);
        }
        if self.archive_ids.too_many {
            return Err(RequestError::TooManyArchiveIds);
        }
        Ok(Message::Ehlo(Ehlo {
            id: name(self.id, "id")?.filter(|id| !id.is_empty()),
            fsname: name(self.fsname, "fsname")?,
            archive_ids: self.archive_ids.ids,
            hai_list: self.hai_list,
            features: self.features,
        }))
    }

    fn recv(&self) -> Recv {
        // Negative, absent and no integer all mean no limit.
        let limit = |value| u32::try_from(signed(value, -1).min(i64::from(u32::MAX))).ok();
        Recv {
            max_archive: limit(self.max_archive),
            max_restore: limit(self.max_restore),
            max_remove: limit(self.max_remove),
            max_bytes: self.max_bytes.wide().unwrap_or(DEFAULT_MAX_BYTES),
        }
    }

    fn done(&self) -> Message {
        let (Some(cookie), Some(dfid)) = (self.cookie.wide(), self.dfid) else {
            return Message::DoneIncomplete;
        };
        let status = signed(self.status, 0);
        let is_set = |number| signed(number, 0) != 0;
        if is_set(self.goes_on) {
            return Message::GoesOn;
        }
        // No error may become a success by being cut to 32 bits.
        let status = status.clamp(i64::from(i32::MIN), i64::from(i32::MAX)) as i32;
        let done = Done { cookie, dfid, status };
        if status != 0 && is_set(self.unheard) {
            Message::Unheard(done)
        } else if status != 0 && is_set(self.withheld) {
            Message::Withheld(done)
        } else {
            Message::Done(done)
        }
    }
}

fn signed(number: Number, default: i64) -> i64 {
    // Above i64: C would have read it as negative, if at all.
    number.wide().map_or(default, |value| value as i64)
}

/// A name as C sees it: up to the first NUL.
fn name(text: Option<Box<str>>, member: &'static str) -> Result<Option<String>, RequestError> {
    let Some(text) = text else { return Ok(None) };
    let text = text.split('\0').next().unwrap_or_default();
    if text.len() > NAME_BYTES {
        return Err(RequestError::NameTooLong(member));
    }
    Ok(Some(text.to_owned()))
}
