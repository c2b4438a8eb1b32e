//! A simulated operator that uses the C-compatible client: it reads the status, locks and unlocks dispatch,
//! and queues the MDTs' active requests.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_base::error::Context;
use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_hsm_protocol::message::Lock;
use coordinatool_hsm_protocol::wire::client::{
    QueueWriter, ServerMessage, parse_reply, write_lock, write_status,
};
use coordinatool_hsm_protocol::wire::decoder::{Decoder, Limits};
use coordinatool_lustre::active_requests::{Line, State, parse_line};
use coordinatool_sim_common::network::{Arrival, End, LinkId};
use coordinatool_sim_common::violation::Result;

use super::Check;
use super::tasks::Task;
use super::world::{Owner, World};

/// A client invocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientCommand {
    /// `coordinatool-client -v -v`.
    Status,
    /// `--lock`, `--unlock`.
    Lock(Lock),
    /// Queues the MDTs' active requests again, like
    /// `lctl get_param mdt.*.hsm.active_requests | coordinatool-client -Q`.
    Requeue,
}

/// The operator's open client connections.
#[derive(Debug, Default)]
pub struct Operator {
    sessions: BTreeMap<LinkId, (ClientCommand, Decoder)>,
    /// The requests that were queued from `active_requests`.
    pub(super) listed: BTreeSet<RequestKey>,
    /// The requests that a cancel command may have selected.
    pub(super) cancelled: BTreeSet<RequestKey>,
}

impl World {
    /// Starts a client command, or retries it later if the daemon is down.
    pub(super) fn run_command(&mut self, command: ClientCommand) -> Result {
        if self.daemon.is_none() {
            self.after(1_000_000_000, Task::Operator(command));
            return Ok(());
        }

        let mut bytes = Vec::new();
        match command {
            ClientCommand::Status => write_status(6, &mut bytes),
            ClientCommand::Lock(lock) => write_lock(lock, &mut bytes),

            // Like `coordinatool-client -Q`: queue the active requests of the MDTs again.
            ClientCommand::Requeue => {
                let text = self.fs.get_param("mdt.*.hsm.active_requests").map_err(|e| e.to_string())?;
                let mut queue = QueueWriter::begin(Some("testfs0"), &mut bytes);
                for line in text.lines() {
                    match parse_line(line.as_bytes()).map_err(|error| format!("{error}: {line}"))? {
                        Line::Record(record)
                            if matches!(record.state, State::Active { canceled: false, .. }) =>
                        {
                            queue.item(&record.item, &mut bytes);
                            self.operator.listed.insert(record.item.key());
                            self.report.requeued += 1;
                        }
                        _ => {}
                    }
                }
                queue.end(&mut bytes);
            }
        }

        self.note(format_args!("operator: {command:?}"));
        let link = self.net.connect();
        self.link_owner.insert(link, Owner::Operator);
        self.operator.sessions.insert(link, (command, Decoder::new(Limits::default())));
        self.with_daemon(|daemon, clock| daemon.accept(clock, link, format!("operator:{}", link.0)))?;
        self.net.send(self.now, link, End::Peer, &bytes);
        Ok(())
    }

    /// Handles data or a disconnect on an operator's connection.
    pub(super) fn operator_arrival(&mut self, link: LinkId, arrival: Arrival) -> Result {
        let Some((command, decoder)) = self.operator.sessions.get_mut(&link) else { return Ok(()) };
        let command = *command;
        let Arrival::Bytes(bytes) = arrival else {
            // The daemon stopped before it replied. Retry the command.
            self.operator.sessions.remove(&link);
            self.after(1_000_000_000, Task::Operator(command));
            return Ok(());
        };
        decoder.push(&bytes);
        let Some(object) = decoder.next_object()? else { return Ok(()) };
        let reply = parse_reply(object).with_context(|| format!("{command:?}"))?;

        Check::ReplyMatchesCommand.reached();
        match (command, &reply) {
            (ClientCommand::Status, ServerMessage::Status(_)) => {
                serde_json::from_slice::<serde::de::IgnoredAny>(object)?;
                self.report.statuses += 1;
            }
            (ClientCommand::Lock(_), ServerMessage::Lock(Ok(())))
            | (ClientCommand::Requeue, ServerMessage::Queue { .. }) => {}
            _ => {
                return Err(Check::ReplyMatchesCommand
                    .violated(format!("unexpected reply to {command:?}: {reply:?}")));
            }
        }
        self.note(format_args!("operator: {command:?} is done"));
        self.acknowledged(link)?;
        self.operator.sessions.remove(&link);
        self.net.close(self.now, link, End::Peer);
        Ok(())
    }
}
