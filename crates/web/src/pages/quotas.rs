//! The Quotas page: the usage and limits of the users, groups or projects of one file system.

use std::cmp::Reverse;

use maud::{Markup, html};

use super::parts::{badge, choice, or_dash, usage_bar};
use super::{Page, View};
use crate::activity::ActorKind;
use crate::metrics::Kind;
use crate::site::quotas::{Account, Quota, QuotaState, Summary, summarize};
use crate::site::target::split_name;
use crate::time::{now, span};
use crate::units::{Unit, bytes};

const KINDS: [(&str, &str); 3] = [("user", "Users"), ("group", "Groups"), ("project", "Projects")];
const COLUMNS: [&str; 9] = [
    "Owner",
    "State",
    "Quota used",
    "#Space",
    "#Soft space limit",
    "#Hard space limit",
    "#Files",
    "#Soft file limit",
    "#Hard file limit",
];

pub fn page(view: &View<'_>) -> Option<Page> {
    let file_systems = view.site.file_systems();
    let (file_system, targets) = match (view.address.get("only"), file_systems.first_key_value()) {
        (_, None) => {
            return Some(Page::new("Quotas", html! { p.card { "No targets have been found yet." } }));
        }
        ("", Some(first)) => first,
        (name, _) => file_systems.get_key_value(name)?,
    };
    let (kind, title) = match view.address.get("type") {
        "" => KINDS[0],
        wanted => KINDS.into_iter().find(|(kind, _)| *kind == wanted)?,
    };
    let now = now();
    let mut summary = summarize(view.site, file_system, kind);
    summary.accounts.sort_by_key(|account| {
        Reverse((worst_state(account, now).0 > QuotaState::WithinLimits, account.space.used))
    });
    let has_mdt = summary.targets.iter().any(|name| matches!(split_name(name), Some((Kind::Mdt, _))));
    let owner = |account: &&Account| {
        let id = account.id.0.to_string();
        if kind == "user" { view.site.names.label(&ActorKind::User.actor(&id)) } else { id }
    };
    let content = html! {
        div.row {
            (choice(view.address, "only", file_system, file_systems.keys().map(|name| (*name, *name))))
            (choice(view.address, "type", kind, KINDS))
        }
        (gaps(&summary, targets.len()))
        (view.table(title, &COLUMNS).of(&summary.accounts, owner, |account| html! {
            th { (owner(account)) }
            td { @if summary.are_limits_known { (state(account, now)) } @else { "–" } }
            td { (usage_bar(account.space.share().into_iter().chain(account.files.share()).reduce(f64::max))) }
            (cells(account.space, |kilobytes| Some(bytes(kilobytes as f64 * 1024.0))))
            (cells(account.files, |files| has_mdt.then(|| Unit::Count.show(files as f32))))
        }))
        p.note { "Usage is read once a minute. To change a limit, run " code { "lfs setquota" } " on a Lustre client." }
    };
    Some(Page::new("Quotas", content))
}

fn gaps(summary: &Summary, target_count: usize) -> Markup {
    html! {
        @if summary.targets.len() < target_count {
            p { (badge("warning", "partial")) "Only " (summary.targets.len()) " of " (target_count) " targets report their usage." }
        }
        @if summary.is_truncated {
            p { (badge("warning", "partial")) "A server has too many ids and omits those that use the least space." }
        }
        @if !summary.are_limits_known {
            p { (badge("warning", "limits unknown")) "There is no current data from the quota master on MDT0000." }
        }
    }
}

fn cells(quota: Quota, show: impl Fn(u64) -> Option<String>) -> Markup {
    html! { @for value in [Some(quota.used), quota.soft, quota.hard] { td.number { (or_dash(value.and_then(&show))) } } }
}

fn worst_state(account: &Account, now: u64) -> (QuotaState, &'static str) {
    (account.space.state(now), "space").max((account.files.state(now), "file"))
}

fn state(account: &Account, now: u64) -> Markup {
    let (state, resource) = worst_state(account, now);
    match state {
        QuotaState::Unlimited => badge("plain", "no limit"),
        QuotaState::WithinLimits => badge("ok", "within limits"),
        QuotaState::OverSoftLimit { grace_seconds_left } => html! {
            (badge("warning", format!("over soft {resource} limit")))
            @if let Some(seconds) = grace_seconds_left { small.name { "grace ends in " (span(seconds)) } }
        },
        QuotaState::GraceExpired => badge("critical", format!("over soft {resource} limit, grace expired")),
        QuotaState::AtHardLimit => badge("critical", format!("hard {resource} limit reached")),
    }
}
