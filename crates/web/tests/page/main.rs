//! End-to-end tests of the web UI with real processes, curl, w3m and Chromium.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test may panic on any error")]

mod access;
mod accessibility;
mod actions;
mod activity;
mod configure;
mod daemons;
mod data;
mod false_alarms;
mod health;
mod incidents;
mod logs;
mod managers;
mod navigation;
mod notifications;
mod one_verdict;
#[path = "../../../observer/tests/printed/mod.rs"]
mod printed;
mod real_files;
mod state;
#[path = "../support/mod.rs"]
mod support;
mod workflows;

/// Untrusted text that must never be interpreted as HTML, a spreadsheet formula or a terminal escape
/// sequence.
const HOSTILE: &str = "=1<script>alert(\"x\")</script>'&\u{1b}[2J.77";
const PLAN: support::site::Plan =
    support::site::Plan { osts: 12, hours: 1, text: HOSTILE, short_periods: true };

#[track_caller]
fn assert_contains(answer: &str, parts: &[&str]) {
    for part in parts {
        assert!(answer.contains(part), "{part:?} not found in {answer}");
    }
}

#[track_caller]
fn between<'a>(text: &'a str, before: &str, after: &str) -> &'a str {
    assert_contains(text, &[before]);
    text.split_once(before).unwrap().1.split_once(after).unwrap().0
}
