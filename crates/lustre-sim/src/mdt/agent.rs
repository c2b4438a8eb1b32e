//! The registered copytools (agents), as listed in `hsm/agents`.

use super::ClientId;

/// A registered copytool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Agent {
    /// The client mount on which the copytool runs.
    pub client: ClientId,
    pub uuid: String,
    /// The archive ids that the agent serves. Empty means all.
    pub archives: Vec<u32>,
    /// The number of requests that the agent is running.
    pub current: i64,
    /// The number of requests that succeeded.
    pub ok: i64,
    /// The number of requests that failed or timed out.
    pub errors: i64,
}

impl Agent {
    /// Returns whether the agent serves an archive.
    pub fn serves(&self, archive_id: u32) -> bool {
        self.archives.is_empty() || self.archives.contains(&archive_id)
    }
}

/// The agents in order of registration.
#[derive(Debug, Clone, Default)]
pub(super) struct Agents {
    list: Vec<Agent>,
}

impl Agents {
    pub fn list(&self) -> &[Agent] {
        &self.list
    }

    /// Adds an agent. Returns false if the client already has one.
    pub fn add(&mut self, client: ClientId, uuid: String, archives: Vec<u32>) -> bool {
        if self.list.iter().any(|agent| agent.client == client) {
            return false;
        }
        self.list.push(Agent { client, uuid, archives, current: 0, ok: 0, errors: 0 });
        true
    }

    /// Removes a client's agent. Returns false if the client has none.
    pub fn remove(&mut self, client: ClientId) -> bool {
        let before = self.list.len();
        self.list.retain(|agent| agent.client != client);
        self.list.len() < before
    }

    pub fn clear(&mut self) {
        self.list.clear();
    }

    /// Returns a client's agent.
    pub fn get_mut(&mut self, client: ClientId) -> Option<&mut Agent> {
        self.list.iter_mut().find(|agent| agent.client == client)
    }

    /// Returns the least loaded agent that serves an archive, preferring the earliest on a tie
    /// (`mdt_hsm_find_best_agent`). The search stops at the first idle agent.
    pub fn best(&self, archive_id: u32) -> Option<ClientId> {
        let mut best: Option<&Agent> = None;
        for agent in self.list.iter().filter(|agent| agent.serves(archive_id)) {
            if best.is_none_or(|b| b.current > agent.current) {
                best = Some(agent);
            }
            if agent.current == 0 {
                break;
            }
        }
        best.map(|agent| agent.client)
    }
}
