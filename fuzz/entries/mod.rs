//! Fuzz entry points. Each accepts arbitrary bytes and panics if an invariant is violated.
//!
//! The same entry points run under cargo-fuzz (`fuzz_targets/`) and, bounded and deterministic, in
//! `tests/fuzz/main.rs`. To add one, add a line to [`TARGETS`], a three-line file to `fuzz_targets/` and a
//! directory of examples to `corpus/`.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, dead_code)]

pub mod agent;
pub mod api;
pub mod archive;
pub mod catalog;
pub mod coordinator;
pub mod election;
pub mod frames;
pub mod ha;
pub mod lustre;
pub mod lustre_formats;
pub mod mount_table;
pub mod mover;
pub mod observer;
pub mod operators;
pub mod parameters;
pub mod policy_index;
pub mod policy_rules;
pub mod redis_replies;
pub mod s3;
pub mod settings;
pub mod store;
pub mod users;
pub mod wire;

/// An entry point and its name, which is also the name of its corpus directory.
pub type Target = (&'static str, fn(&[u8]));

/// All entry points.
pub const TARGETS: &[Target] = &[
    ("wire_decoder", wire::decoder),
    ("wire_message", wire::message),
    ("wire_reply", wire::reply),
    ("wire_item", wire::item),
    ("daemon_claim", lustre::claim),
    ("election_records", election::records),
    ("copy_records", archive::records),
    ("kuc_frames", lustre::frames),
    ("action_list", lustre::action_list),
    ("store_record", store::record),
    ("store_segment", store::segment),
    ("redis_value", store::redis_value),
    ("redis_spill", store::redis_spill),
    ("frames_to_agent", frames::to_agent),
    ("frames_from_agent", frames::from_agent),
    ("ha_config", ha::config),
    ("policy_condition", policy_rules::condition),
    ("policy_file", policy_rules::file),
    ("policy_hints", policy_rules::hints),
    ("robinhood_config", policy_rules::robinhood),
    ("cltab", ha::cltab),
    ("pacemaker", ha::pacemaker),
    ("etcd_answers", ha::etcd),
    ("store_frames", store::store_frames),
    ("spill_frames", store::spill_frames),
    ("halo_state", ha::halo),
    ("client_config", settings::client),
    ("duration", settings::duration),
    ("ocf_metadata", ha::metadata),
    ("ha_records", ha::records),
    ("server_config", settings::config),
    ("psk_file", settings::key),
    ("peer_certificate", settings::certificate),
    ("changelog_records", lustre_formats::changelog),
    ("file_layout", lustre_formats::layout),
    ("lustre_xattrs", lustre_formats::xattrs),
    ("ioctl_replies", lustre_formats::replies),
    ("mdt_list", lustre::list),
    ("mdt_listing", lustre::listing),
    ("mgs_logs", parameters::logs),
    ("mdt_tunables", lustre::tunables),
    ("redis_stamp", store::redis_stamp),
    ("s3_text", s3::text),
    ("index_values", policy_index::values),
    ("purge_batch", policy_index::purge_batch),
    ("deleted_journal", policy_index::journal),
    ("catalog", catalog::catalog),
    ("postgres_url", policy_index::url),
    ("redis_url", store::redis_url),
    ("redis_answers", redis_replies::answers),
    ("locator_answer", operators::locator),
    ("api_selection", operators::selection),
    ("client_words", operators::words),
    ("queue_lines", operators::queue_lines),
    ("file_list", operators::file_list),
    ("api_requests", api::requests),
    ("user_frames", users::frames),
    ("munge_replies", users::munge_replies),
    ("user_service", users::service_line),
    ("tls_files", settings::tls),
    ("coordinator", coordinator::anything),
    ("shim_replies", mover::replies),
    ("mover_files", mover::files),
    ("lustre_statistics", observer::statistics),
    ("mount_table", mount_table::table),
    ("agent_answers", agent::answers),
    ("storage_answers", observer::storage),
    ("page_config", observer::page_config),
    ("activity_record", observer::activity_record),
    ("journal_entry", observer::journal_entry),
    ("page_address", observer::page_address),
    ("observer_answer", observer::answer),
];
