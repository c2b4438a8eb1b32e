//! Tells owners of their lists, once for each list that has new files. A notification has no file names.

use std::time::{Duration, Instant};

use coordinatool_alert::receiver::{NotifyWay, Parameter};
use coordinatool_cli_common::text::{count, size};
use coordinatool_notify::Letter;
use coordinatool_policy_core::ports::{Actions, Clock, Error, Result};
use coordinatool_policy_core::purge::Notify;
use coordinatool_policy_core::purge::notifications::{Announcement, Unsent};
use coordinatool_policy_lustre::ListFiles;
use nix::unistd::User;
use serde_json::json;
use tokio::runtime::Runtime;

use super::local_time;
use crate::service::engine::Engine;
use crate::service::term::Term;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The time between two searches for the accounts of unknown owners.
const ACCOUNT_RETRY_INTERVAL: Duration = Duration::from_secs(60);

enum Delivery {
    Done,
    /// The name service has no account for the owner. It answers the same while LDAP is down.
    OwnerUnknown,
}

pub(in crate::service) struct Notifier<'a> {
    engine: &'a Engine,
    term: &'a Term,
    rule: &'a str,
    notify: &'a Notify,
    runtime: Runtime,
    unsent: Unsent,
    queue: Vec<Announcement>,
    error: Option<Error>,
    /// When to try the unknown owners again.
    retry_at: Option<Instant>,
}

impl<'a> Notifier<'a> {
    pub(in crate::service) fn new(
        engine: &'a Engine,
        term: &'a Term,
        rule: &'a str,
        notify: &'a Notify,
    ) -> Result<Self> {
        let runtime = coordinatool_system::runtime()
            .map_err(|error| Error::Lustre(format!("cannot start the notifications: {error}")))?;
        Ok(Self {
            engine,
            term,
            rule,
            notify,
            runtime,
            unsent: Unsent::default(),
            queue: Vec::new(),
            error: None,
            retry_at: None,
        })
    }

    /// Notifies one owner, and returns the delay before the next step. A failed delivery is returned only
    /// after all other owners have had their turn. The next notifier then tries it again.
    pub(in crate::service) fn step(&mut self) -> Result<Duration> {
        let Some(announcement) = self.queue.pop() else {
            self.error.take().map_or(Ok(()), Err)?;
            if self.retry_at.take_if(|at| *at <= Instant::now()).is_some() {
                self.unsent = Unsent::default();
            }
            self.queue = self.unsent.find(self.rule, &self.term.index, self.engine.clock.now().into())?;
            return Ok(if self.queue.is_empty() { POLL_INTERVAL } else { Duration::ZERO });
        };

        self.term.claim.confirm_still_active()?;
        match self.deliver(&announcement) {
            // An account that stays unknown for the whole notice period is taken to be gone.
            Ok(Delivery::OwnerUnknown) if announcement.due > self.engine.clock.now().into() => {
                self.retry_at.get_or_insert_with(|| Instant::now() + ACCOUNT_RETRY_INTERVAL);
            }
            Ok(Delivery::Done | Delivery::OwnerUnknown) => {
                announcement.mark_as_sent(self.rule, &self.term.index)?
            }
            Err(error) => {
                self.error =
                    Some(Error::Lustre(format!("cannot notify the user {}: {error}", announcement.owner)));
            }
        }
        Ok(Duration::ZERO)
    }

    fn deliver(&self, announcement: &Announcement) -> coordinatool_base::error::Result<Delivery> {
        let user =
            User::from_uid(announcement.owner.into()).map_err(std::io::Error::from)?.map(|user| user.name);
        let way = match self.notify {
            Notify::Webhook { url_file } => {
                NotifyWay::Webhook { url: Parameter::File(url_file.clone()), authorization: None }
            }
            Notify::Program { path } => NotifyWay::Program { words: vec![path.clone()] },
            Notify::Mail { to, from, sendmail } => {
                let Some(user) = user.as_deref() else { return Ok(Delivery::OwnerUnknown) };
                if !is_mailbox(user) {
                    return Err(format!(
                        "the login name {user:?} is no mailbox; notify with `program` instead"
                    )
                    .into());
                }
                let to = vec![to.replace(Notify::USER, user)];
                NotifyWay::Mail { to, from: from.clone(), sendmail: sendmail.clone() }
            }
        };

        let letter = self.letter(announcement, user.as_deref());
        self.runtime.block_on(letter.send(way)).map_err(|error| error.to_string())?;
        Ok(Delivery::Done)
    }

    fn letter(&self, announcement: &Announcement, user: Option<&str>) -> Letter {
        let Announcement { owner, new, due, listed, .. } = *announcement;
        let lustre = &self.engine.lustre;
        let config = self.engine.config();
        let list = ListFiles::path_below(&config.login_mount, self.rule, owner);
        let mount = config.login_mount.display();
        let files = count(new.files, "file");
        let date = local_time(due);
        let ignores_reads =
            config.policy.purge_rules().any(|(rule, purge)| rule.name == self.rule && purge.ignore_atime);
        let used = if ignores_reads { "changed" } else { "used" };

        Letter {
            subject: format!("[{}] {files} of yours can be deleted from {date}", lustre.fsname()),
            body: format!(
                "The purge of {mount} has found {files} of yours ({}) that you have not {used} for a long \
                 time.\n\
                 The deletion can begin on {date}. Copy the files that you need to another place.\n\n\
                 Your list now has {} ({}). To read it, run:\n\n    cat {}\n",
                size(new.bytes),
                count(listed.files, "file"),
                size(listed.bytes),
                list.display()
            ),
            json: json!({
                "kind": "purge_list",
                "fsname": lustre.fsname(),
                "rule": self.rule,
                "uid": owner,
                "user": user,
                "new": new,
                "due": due,
                "listed": listed,
                "list": list.to_string_lossy(),
            }),
        }
    }
}

/// A login name from a directory service can have characters that would add recipients or headers.
fn is_mailbox(user: &str) -> bool {
    user.chars().all(|c| c.is_ascii_alphanumeric() || "._-+@".contains(c))
}
