//! HA tests that run managers, agents, resource agents and fence agents as real processes.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod agent;
mod chaos;
mod checklist;
mod doctor;
mod faults;
mod fence_agents;
mod file_systems;
mod init;
mod manager;
mod managers;
mod multi_mount;
mod operators;
mod own_agents;
mod pools;
mod problems;
mod resource_agents;
