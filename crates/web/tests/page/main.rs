//! The page as its users have it: real processes, curl, w3m and Chromium.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test ends with what is wrong")]

mod access;
mod configure;
mod managers;
mod orders;
#[path = "../../../observer/tests/printed/mod.rs"]
mod printed;
mod real_files;
mod state;
#[path = "../support/mod.rs"]
mod support;
mod visits;

/// What must stay text.
const HOSTILE: &str = "=1<script>alert(\"x\")</script>'&\u{1b}[2J.77";
const PLAN: support::site::Plan = support::site::Plan { osts: 12, hours: 1, text: HOSTILE };

#[track_caller]
fn has(answer: &str, parts: &[&str]) {
    for part in parts {
        assert!(answer.contains(part), "no {part:?} in {answer}");
    }
}

#[track_caller]
fn between<'a>(text: &'a str, before: &str, after: &str) -> &'a str {
    has(text, &[before]);
    text.split_once(before).unwrap().1.split_once(after).unwrap().0
}
