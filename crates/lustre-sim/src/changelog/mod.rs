//! The changelog of one MDT and its users, without I/O or a clock (mdd/mdd_device.c in Lustre).

mod mask;
mod record;

use std::collections::VecDeque;
use std::time::Duration;

pub use self::mask::Mask;
pub use self::record::{Event, Kind, Link, Record, flags};
use crate::mdt::Errno;

/// `CHANGELOG_USER_NAMELEN`, without the final NUL.
const MAX_USER_NAME_BYTES: usize = 15;

#[derive(Debug)]
struct User {
    id: u32,
    name: Option<String>,
    cleared_index: u64,
    last_active: Duration,
}

impl User {
    fn full_name(&self) -> String {
        match &self.name {
            Some(name) => format!("cl{}-{name}", self.id),
            None => format!("cl{}", self.id),
        }
    }
}

/// The changelog of one MDT, with its users. All times are counted from 1970.
#[derive(Debug, Default)]
pub struct Changelog {
    records: VecDeque<Record>,
    last_index: u64,
    users: Vec<User>,
    last_user_id: u32,
    pub mask: Mask,
}

impl Changelog {
    /// Returns the new user's full name. As on Lustre, a rejected registration also uses up an id.
    pub fn register(&mut self, now: Duration, name: Option<String>) -> Result<String, Errno> {
        self.last_user_id += 1;
        if name.as_deref().is_some_and(|name| !is_valid_user_name(name)) {
            return Err(Errno::INVAL);
        }
        if name.is_some() && self.users.iter().any(|user| user.name == name) {
            return Err(Errno::EXIST);
        }
        let user = User { id: self.last_user_id, name, cleared_index: self.last_index, last_active: now };
        let full_name = user.full_name();
        self.users.push(user);
        Ok(full_name)
    }

    /// Removes a user, given as `clN` or by name, and returns its id.
    pub fn deregister(&mut self, text: &str) -> Result<u32, Errno> {
        let is_meant = |user: &User| user_id(text) == Some(user.id) || user.name.as_deref() == Some(text);
        let position = self.users.iter().position(is_meant).ok_or(Errno::NOENT)?;
        let user = self.users.remove(position);
        self.purge();
        Ok(user.id)
    }

    /// Returns the parameter `changelog_mask`. While the mask has its default value, the parameter shows only
    /// MARK. Lustre stores the default mask with each changelog user, not in this parameter
    /// (`mdd_changelog_init`).
    pub fn server_mask(&self) -> Mask {
        if self.mask == Mask::default() { Mask::minimal() } else { self.mask }
    }

    /// Returns `changelog_current_mask`: the types that are recorded.
    pub fn current_mask(&self) -> Mask {
        if self.users.is_empty() { self.server_mask() } else { self.mask }
    }

    /// Appends a record for the event. Drops the event if no user is registered, or if the mask excludes its
    /// type.
    pub fn append(&mut self, now: Duration, event: Event) {
        if !self.users.is_empty() && self.mask.contains(event.kind) {
            self.last_index += 1;
            self.records.push_back(Record { index: self.last_index, time: now, event });
        }
    }

    pub fn records_from(&self, index: u64) -> impl Iterator<Item = &Record> {
        self.records.range(self.records.partition_point(|record| record.index < index)..)
    }

    /// Executes `clear:clN:INDEX`, as written to the device (`chlg_write`, mdc/mdc_changelog.c).
    pub fn execute(&mut self, now: Duration, command: &[u8]) -> Result<(), Errno> {
        let (id, index) = parse_clear(command).ok_or(Errno::INVAL)?;
        if index > self.last_index {
            return Err(Errno::INVAL);
        }
        let index = if index == 0 { self.last_index } else { index };
        // If the user has already cleared records beyond `index`, Lustre 2.17 returns the same error as for
        // an unknown user.
        let user = self.users.iter_mut().find(|user| user.id == id && user.cleared_index <= index);
        let user = user.ok_or(Errno::NOENT)?;
        user.cleared_index = index;
        user.last_active = now;
        self.purge();
        Ok(())
    }

    fn purge(&mut self) {
        let cleared = self.users.iter().map(|user| user.cleared_index).min().unwrap_or(self.last_index);
        self.records.retain(|record| record.index > cleared);
    }

    /// Returns the value of the parameter `mdd.*.changelog_users`.
    pub fn users_param(&self, now: Duration) -> String {
        let mut text =
            format!("current_index: {}\n{:<24} {:>10} (idle) mask\n", self.last_index, "ID", "index");
        for user in &self.users {
            let idle_seconds = now.saturating_sub(user.last_active).as_secs();
            text += &format!("{:<24} {:>10} ({idle_seconds})\n", user.full_name(), user.cleared_index);
        }
        text
    }
}

fn is_valid_user_name(name: &str) -> bool {
    name.len() <= MAX_USER_NAME_BYTES
        && name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-')
}

/// Parses `clN` or `clN-NAME`.
fn user_id(text: &str) -> Option<u32> {
    text.strip_prefix("cl")?.split('-').next()?.parse().ok()
}

/// Unlike `lfs changelog_clear`, the device does not accept `clN-NAME`.
fn parse_clear(command: &[u8]) -> Option<(u32, u64)> {
    let command = str::from_utf8(command).ok()?.trim_end_matches(['\0', '\n']);
    let (id, index) = command.strip_prefix("clear:cl")?.split_once(':')?;
    Some((id.parse().ok()?, index.parse().ok()?))
}
