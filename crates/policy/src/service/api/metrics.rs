//! The status as Prometheus metrics. An unknown value is omitted, so that it cannot be mistaken for zero.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use coordinatool_base::prometheus::Kind::{Counter, Gauge};
use coordinatool_base::prometheus::{CONTENT_TYPE, Page};
use coordinatool_policy_api::alerts::{Severity, StatusAlert};
use coordinatool_policy_api::purge::PurgeState;
use coordinatool_policy_api::rule::{Mode, RunReport};
use coordinatool_policy_api::status::{CatalogStatus, IndexStatus, RuleStatus, Status};
use coordinatool_policy_api::survey::usage::Headline;

use crate::service::engine::Engine;
use crate::service::status::gather;

pub(super) async fn metrics(State(engine): State<Arc<Engine>>) -> impl IntoResponse {
    let status = gather(&engine).await;
    let mut page = Page::default();
    add_engine(&mut page, &status);
    if let Some(headline) = &status.headline {
        add_headline(&mut page, headline);
    }
    if let Some(index) = &status.index {
        add_index(&mut page, index, &status);
        add_rules(&mut page, &status.rules);
        add_purges(&mut page, &status.rules);
        add_catalogs(&mut page, &status.catalogs);
    }
    ([(header::CONTENT_TYPE, CONTENT_TYPE)], page.finish())
}

fn gauge(page: &mut Page, name: &'static str, help: &str, value: impl std::fmt::Display) {
    page.family(name, Gauge, help);
    page.value(&[], value);
}

fn add_engine(page: &mut Page, status: &Status) {
    page.family(
        "lustre_policy_info",
        Gauge,
        "Labels with the name of the file system and the version of the policy engine.",
    );
    page.value(&[("fsname", &status.engine.fsname), ("version", &status.engine.version)], 1);
    let is_active = u8::from(status.index.is_some());
    gauge(page, "lustre_policy_active", "1 if this engine is active and can read its index.", is_active);
    page.family("lustre_policy_alert", Gauge, "1 for each current alert.");
    for StatusAlert { common: alert } in &status.alerts {
        let severity = match Severity::from(alert.severity) {
            Severity::Warning => "warning",
            Severity::Error => "error",
        };
        page.value(
            &[("kind", &alert.kind.to_string()), ("subject", &alert.subject), ("severity", severity)],
            1,
        );
    }
}

fn add_headline(page: &mut Page, headline: &Headline) {
    let unarchived = headline.unarchived.amount;
    let deleted = headline.deleted_with_copy;
    let age = headline.unarchived.oldest.map_or(0, |oldest| headline.time.since(oldest.since).as_secs());
    gauge(
        page,
        "lustre_policy_unarchived_bytes",
        "Bytes in the files without a current copy.",
        unarchived.bytes,
    );
    gauge(page, "lustre_policy_unarchived_files", "Files without a current copy.", unarchived.files);
    gauge(
        page,
        "lustre_policy_unarchived_age_seconds",
        "The longest time for which a file has been without a current copy.",
        age,
    );
    let overdue = headline.overdue.amount.bytes;
    gauge(
        page,
        "lustre_policy_overdue_bytes",
        "Bytes that an archive rule should have archived by now.",
        overdue,
    );
    gauge(page, "lustre_policy_files", "Regular files in the index.", headline.total.files);
    gauge(page, "lustre_policy_bytes", "The size of all regular files.", headline.total.bytes);
    gauge(page, "lustre_policy_deleted_files", "Deleted files that have a copy.", deleted.files);
    gauge(page, "lustre_policy_deleted_bytes", "Bytes in the deleted files that have a copy.", deleted.bytes);
    gauge(page, "lustre_policy_survey_timestamp_seconds", "When the files were counted.", headline.time.0);
    let is_complete = u8::from(headline.complete);
    gauge(page, "lustre_policy_survey_complete", "1 if the counts come from a complete index.", is_complete);
}

fn add_index(page: &mut Page, index: &IndexStatus, status: &Status) {
    if let Some(bytes) = status.engine.index_bytes {
        gauge(page, "lustre_policy_index_size_bytes", "The size of the index database.", bytes);
    }
    gauge(
        page,
        "lustre_policy_index_backlog",
        "Changes from the changelogs that are not yet applied to the index.",
        index.backlog,
    );
    gauge(
        page,
        "lustre_policy_index_lag_seconds",
        "How far the index is behind the changelogs.",
        index.lag_seconds,
    );
    gauge(
        page,
        "lustre_policy_index_unreadable",
        "Files and directories that could not be indexed and will be retried.",
        index.unreadable,
    );
    page.family("lustre_policy_index_refreshed_total", Counter, "Files that were read again after a change.");
    page.value(&[], index.refreshed);
    gauge(page, "lustre_policy_scan_running", "1 during a scan.", u8::from(index.running_scan.is_some()));
    if let Some(ended) = index.completed_scan.as_ref().and_then(|scan| scan.ended) {
        gauge(page, "lustre_policy_scan_timestamp_seconds", "The end of the last scan.", ended.0);
    }
    page.family(
        "lustre_policy_changelog_lag_seconds",
        Gauge,
        "The time since the MDT's changelog was last read to its end.",
    );
    for changelog in &status.changelogs {
        page.value(&[("mdt", &status.engine.mdt_name(changelog.mdt))], changelog.lag_seconds);
    }
}

fn add_catalogs(page: &mut Page, catalogs: &[CatalogStatus]) {
    let written: Vec<_> = catalogs
        .iter()
        .filter_map(|catalog| Some((&catalog.destination, catalog.latest.as_ref()?)))
        .collect();

    page.family(
        "lustre_policy_catalog_age_seconds",
        Gauge,
        "How far the latest catalog is behind the file system.",
    );
    for (destination, latest) in &written {
        page.value(&[("destination", destination)], latest.age_seconds);
    }

    page.family(
        "lustre_policy_catalog_size_bytes",
        Gauge,
        "The size of the latest full catalog and of the incremental catalogs after it.",
    );
    for (destination, latest) in &written {
        page.value(&[("destination", destination)], latest.bytes);
    }
}

fn add_rules(page: &mut Page, rules: &[RuleStatus]) {
    page.family("lustre_policy_rule_paused", Gauge, "1 if the rule is paused.");
    add_per_rule(page, rules, |rule| u64::from(rule.mode == Mode::Paused));

    page.family("lustre_policy_rule_dry_run", Gauge, "1 if the rule makes only dry runs.");
    add_per_rule(page, rules, |rule| u64::from(rule.mode == Mode::DryRun));

    page.family("lustre_policy_rule_blocked", Gauge, "1 if the rule cannot proceed.");
    add_per_rule(page, rules, |rule| u64::from(rule.state.blocked.is_some()));

    page.family("lustre_policy_rule_files_total", Counter, "Files on which the rule's action succeeded.");
    add_per_rule(page, rules, |rule| {
        with_current_run(rule.state.total_done.files, rule, |run| run.done.files)
    });

    page.family(
        "lustre_policy_rule_bytes_total",
        Counter,
        "Bytes in the files on which the rule's action succeeded.",
    );
    add_per_rule(page, rules, |rule| {
        with_current_run(rule.state.total_done.bytes, rule, |run| run.done.bytes)
    });

    page.family("lustre_policy_rule_failures_total", Counter, "Files on which the rule's action failed.");
    add_per_rule(page, rules, |rule| with_current_run(rule.state.total_failed, rule, |run| run.failed));
}

fn add_purges(page: &mut Page, rules: &[RuleStatus]) {
    page.family("lustre_policy_purge_listed_files", Gauge, "Files that are listed for purging.");
    add_per_purge_rule(page, rules, |purge| purge.listed.files);

    page.family("lustre_policy_purge_listed_bytes", Gauge, "Bytes in the files that are listed for purging.");
    add_per_purge_rule(page, rules, |purge| purge.listed.bytes);

    page.family(
        "lustre_policy_purge_quarantined_files",
        Gauge,
        "Purged files that wait in the quarantine for their deletion.",
    );
    add_per_purge_rule(page, rules, |purge| purge.quarantined.files);

    page.family(
        "lustre_policy_purge_quarantined_bytes",
        Gauge,
        "Bytes in the purged files that wait in the quarantine.",
    );
    add_per_purge_rule(page, rules, |purge| purge.quarantined.bytes);

    page.family("lustre_policy_purge_directories_total", Counter, "Empty directories that were removed.");
    add_per_purge_rule(page, rules, |purge| purge.removed_directories);
}

fn add_per_purge_rule(page: &mut Page, rules: &[RuleStatus], value: fn(&PurgeState) -> u64) {
    for rule in rules {
        if let Some(purge) = &rule.state.purge {
            page.value(&[("rule", &rule.name)], value(purge));
        }
    }
}

/// Adds one sample for each rule to the current family.
fn add_per_rule(page: &mut Page, rules: &[RuleStatus], value: fn(&RuleStatus) -> u64) {
    for rule in rules {
        page.value(&[("rule", &rule.name), ("action", &rule.action)], value(rule));
    }
}

/// The stored totals grow only at the end of a run, which can take days.
fn with_current_run(total: u64, rule: &RuleStatus, count: fn(&RunReport) -> u64) -> u64 {
    total.saturating_add(rule.state.current.as_ref().map_or(0, count))
}
