//! Parses the messages that peers send to the daemon.

use lustreapi_sys::Fid;
use serde::de::MapAccess;

use super::decoder::Decoder;
use super::fast_path;
use super::item::{Accept, ItemError, ItemSeed, next_fid};
use super::value::{Any, Each, Flag, Integer, Member, Number, Text, next, parse_complete, skip};
use crate::action::ActionItem;
use crate::failover::Epoch;
use crate::message::{Done, Ehlo, Features, Lock, Message, Queue, Recv};
use crate::report::MoverReport;

/// Maximum length of a mover id or file system name. The C server has no limit; host names have at most 64
/// characters.
pub(super) const MAX_NAME_BYTES: usize = 1024;
/// Maximum number of archive ids in one `ehlo`. This is Lustre's limit per agent
/// (`LL_HSM_MAX_ARCHIVES_PER_AGENT`).
const MAX_ARCHIVE_IDS: usize = 1024;
/// Default of `max_bytes`, as in the C coordinatool 0.4.
const DEFAULT_MAX_BYTES: u64 = 1 << 20;
/// Default of `verbose`: `LLAPI_MSG_NORMAL`.
const DEFAULT_VERBOSE: i64 = 4;

/// An invalid message. The daemon closes the connection without a reply, as the C server does.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error("invalid JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error("the message is not a JSON object")]
    NotAnObject,
    #[error("the message has no `command`")]
    NoCommand,
    #[error("`command` is not a string")]
    CommandNotString,
    #[error("unknown command `{0}`")]
    UnknownCommand(String),
    #[error("`{0}` is longer than 1024 bytes")]
    NameTooLong(&'static str),
    #[error("`archive_ids` has more than 1024 elements")]
    TooManyArchiveIds,
}

/// Parses one message from a peer.
pub fn parse_message(object: &[u8]) -> Result<Message, RequestError> {
    parse_message_with(object, |_, _, _| ())
}

/// Like [`parse_message`], but calls `bad_item` for each invalid item with the name of its list
/// (`hsm_action_items` or `hai_list`), its index and the error. Valid items are kept, as in the C server.
pub fn parse_message_with(
    object: &[u8],
    bad_item: impl FnMut(&'static str, usize, &ItemError),
) -> Result<Message, RequestError> {
    match fast_path::message(object) {
        Some(message) => Ok(message),
        None => parse_any(object, bad_item),
    }
}

/// Parses the next message with the fast path, if it is a `done` or `recv` in the standard formatting. On
/// `None`, fall back to [`Decoder::next_object`].
pub fn next_known(decoder: &mut Decoder) -> Option<Message> {
    decoder.next_known(fast_path::front)
}

/// Parses a message with the general JSON parser.
pub(super) fn parse_any(
    object: &[u8],
    mut bad_item: impl FnMut(&'static str, usize, &ItemError),
) -> Result<Message, RequestError> {
    let fields = parse_complete(object, Any(Fields { bad_item: Some(&mut bad_item), ..Fields::default() }))?;
    fields.ok_or(RequestError::NotAnObject)?.into_message()
}

/// The parsed `archive_ids` member. As in the C server, a value that is not an array counts as an empty list.
#[derive(Debug, Default)]
struct ArchiveIds {
    ids: Vec<u32>,
    bad: bool,
    too_many: bool,
}

impl ArchiveIds {
    fn push(&mut self, number: Number) {
        // As in the C server, a non-integer counts as 0, which is an invalid id.
        match number.signed().and_then(|id| i32::try_from(id).ok()) {
            Some(id) if id > 0 && self.ids.len() < MAX_ARCHIVE_IDS => self.ids.push(id as u32),
            Some(id) if id > 0 => self.too_many = true,
            _ => self.bad = true,
        }
    }
}

/// Parses our extensions in `ehlo`.
impl<'de> Member<'de> for Features {
    fn parse_member<A: MapAccess<'de>>(&mut self, key: &str, map: &mut A) -> Result<(), A::Error> {
        match key {
            "binary_data" => self.binary_data = next(map, Flag)?,
            "lease" => self.lease = next(map, Flag)?,
            "other_hosts" => self.other_hosts = next(map, Flag)?,
            "epoch" => self.highest_epoch = next(map, Integer)?.as_u64_bits().and_then(Epoch::checked),
            // Newer versions only add members, so `version` needs no check.
            _ => skip(map)?,
        }
        Ok(())
    }
}

/// Callback for each invalid item; see [`parse_message_with`].
type BadItem<'f> = &'f mut dyn FnMut(&'static str, usize, &ItemError);

/// The union of the members of all commands. It is needed because `command` may come last, as in the C
/// client's `queue`.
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
    report: Option<MoverReport>,
}

impl<'de> Member<'de> for Fields<'_> {
    /// Parses the value of one member, whatever the command is. Unknown members are skipped. If a member
    /// appears twice, the last one wins.
    fn parse_member<A: MapAccess<'de>>(&mut self, key: &str, map: &mut A) -> Result<(), A::Error> {
        match key {
            "command" => self.command = Some(next(map, Text)?),
            "fsname" => self.fsname = next(map, Text)?,

            // The members of `done`. `goes_on` means that the mover cannot cancel the request. `unheard`
            // means that the MDT has rejected the completion. `withheld` means that the mover has not
            // reported the request's error to the MDT.
            "hai_cookie" => self.cookie = next(map, Integer)?,
            "hai_dfid" => self.dfid = next_fid(map)?,
            "status" => self.status = next(map, Integer)?,
            "goes_on" => self.goes_on = next(map, Integer)?,
            "unheard" => self.unheard = next(map, Integer)?,
            "withheld" => self.withheld = next(map, Integer)?,

            // The members of `recv`.
            "max_archive" => self.max_archive = next(map, Integer)?,
            "max_restore" => self.max_restore = next(map, Integer)?,
            "max_remove" => self.max_remove = next(map, Integer)?,
            "max_bytes" => self.max_bytes = next(map, Integer)?,

            // The members of `ehlo`.
            "id" => self.id = next(map, Text)?,
            "archive_ids" => {
                self.archive_ids = ArchiveIds::default();
                next(map, Each(Any(Integer), |number| self.archive_ids.push(number)))?;
            }
            "hai_list" => {
                // These are the requests that a reconnecting mover still has. Invalid ones are left out.
                let (valid_claims, _invalid_count) = self.parse_items(map, "hai_list", Accept::Anything)?;
                self.hai_list = Some(valid_claims);
            }
            "coordinatool" => self.features = next(map, Features::default())?.unwrap_or_default(),

            // The members of `queue`, `lock`, `status` and `lease`.
            "hsm_action_items" => {
                self.items = Some(self.parse_items(map, "hsm_action_items", Accept::Requests)?)
            }
            "locked" => self.locked = next(map, Integer)?,
            "verbose" => self.verbose = next(map, Integer)?,
            "serial" => self.serial = next(map, Integer)?,
            "report" => self.report = Some(map.next_value()?),
            _ => skip(map)?,
        }
        Ok(())
    }
}

impl Fields<'_> {
    /// Parses a list, and returns its valid items and the number of invalid ones. As in the C server, a value
    /// that is not an array counts as an empty list.
    fn parse_items<'de, A: MapAccess<'de>>(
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
                if let Some(report) = &mut self.bad_item {
                    report(member, good.len() + bad, &error);
                }
                bad += 1;
            }
        };
        next(map, Each(ItemSeed(accept), take))?;
        Ok((good, bad))
    }

    /// Builds the message that `command` names from the parsed members, and ignores the members of other
    /// commands. An error closes the connection. Mistakes that get an error reply, such as an unknown value
    /// of `locked`, are returned as messages.
    fn into_message(self) -> Result<Message, RequestError> {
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
            // A missing or non-integer value counts as 0, which unlocks.
            "lock" => Ok(Message::Lock(match signed(self.locked, 0) {
                0 => Some(Lock::Unlocked),
                1 => Some(Lock::Locked),
                2 => Some(Lock::LockedQuit),
                // For any other number, the coordinator sends an error reply.
                _ => None,
            })),
            "status" => Ok(Message::Status { verbose: signed(self.verbose, DEFAULT_VERBOSE) }),
            // A mover sends its report inside a `lease` command. The report has no command of its own,
            // because an older daemon closes the connection on an unknown command.
            "lease" => Ok(match self.report {
                Some(report) => Message::Report(Box::new(report.sanitized())),
                None => Message::Lease { serial: self.serial.as_u64_bits().unwrap_or(0) },
            }),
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
        // A negative, missing or non-integer value means unlimited.
        let limit = |value| u32::try_from(signed(value, -1).min(i64::from(u32::MAX))).ok();
        Recv {
            max_archive: limit(self.max_archive),
            max_restore: limit(self.max_restore),
            max_remove: limit(self.max_remove),
            max_bytes: self.max_bytes.as_u64_bits().unwrap_or(DEFAULT_MAX_BYTES),
        }
    }

    fn done(&self) -> Message {
        let (Some(cookie), Some(dfid)) = (self.cookie.as_u64_bits(), self.dfid) else {
            return Message::DoneIncomplete;
        };
        let status = signed(self.status, 0);
        let is_set = |number| signed(number, 0) != 0;
        if is_set(self.goes_on) {
            return Message::GoesOn;
        }

        // Clamp instead of truncating, so that an error never turns into 0 (success).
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
    // A value above `i64::MAX` wraps to a negative one, which is how the C programs represent it.
    number.as_u64_bits().map_or(default, |value| value as i64)
}

/// Truncates a name at the first NUL, as C strings do, and checks its length.
fn name(text: Option<Box<str>>, member: &'static str) -> Result<Option<String>, RequestError> {
    let Some(text) = text else { return Ok(None) };
    let text = text.split('\0').next().unwrap_or_default();
    if text.len() > MAX_NAME_BYTES {
        return Err(RequestError::NameTooLong(member));
    }
    Ok(Some(text.to_owned()))
}
