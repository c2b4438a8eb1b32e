//! The Quotas page: the usage and limits of the users, groups or projects of one file system.

use std::cmp::Reverse;

use coordinatool_observer_api::quotas::QuotaId;
use maud::{Html, html};

use super::cell::Cell;
use super::parts::{DASH, badge, selector_links};
use super::tone::Tone;
use super::{Page, View};
use crate::activity::ActorKind;
use crate::metrics::ObjectKind;
use crate::site::quotas::{Account, PoolAccount, Quota, QuotaState, Summary, summarize};
use crate::site::target::split_name;
use crate::time::{now, span};
use crate::units::Unit;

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
const POOL_COLUMNS: [&str; 7] =
    ["Owner", "Pool", "State", "Quota used", "#Granted space", "#Soft space limit", "#Hard space limit"];

pub(crate) fn page(view: &View<'_>) -> Option<Page> {
    let file_systems = view.site.file_systems();
    let Some((first, _)) = file_systems.first_key_value() else {
        return Some(Page::new("Quotas", html! { p.card { "No targets have been found yet." } }));
    };
    let file_system = view.url.get_or("only", first);
    let targets = file_systems.get(file_system)?;
    let (kind, title) = KINDS.into_iter().find(|(kind, _)| *kind == view.url.get_or("type", "user"))?;

    let summary = summarize(view.site, file_system, kind);
    let content = html! {
        div.row {
            (selector_links(view.url, "only", file_system, file_systems.keys().map(|name| (*name, *name))))
            (selector_links(view.url, "type", kind, KINDS))
        }
        (gaps(&summary, targets.len()))
        (table(view, &summary, kind, title))
        @if !summary.pool_accounts.is_empty() { (pool_table(view, &summary.pool_accounts, kind)) }
        p.note {
            "Usage is read once a minute. To change a limit, run " code { "lfs setquota" }
            " on a Lustre client."
        }
    };
    Some(Page::new("Quotas", content))
}

/// Renders the owners that are over a limit, followed by the others. Both are sorted by their used space.
/// `kind` is `user`, `group` or `project`, and an account is the usage of one such owner.
fn table(view: &View<'_>, summary: &Summary, kind: &str, title: &str) -> Html {
    let now = now();
    let mut accounts: Vec<_> = summary.accounts.iter().collect();
    accounts.sort_by_key(|account| {
        let (state, _) = worst_state(account, now);
        Reverse((state > QuotaState::WithinLimits, account.space.used))
    });

    // Only the MDTs count files. If the summary includes no MDT, the number of files is unknown and not 0.
    let has_mdt = summary.targets.iter().any(|name| matches!(split_name(name), Some((ObjectKind::Mdt, _))));

    view.table(&format!("{kind}s"), title, &COLUMNS).render(
        accounts,
        |account| owner(view, kind, account.id),
        |account| {
            let state = if summary.are_limits_known {
                let (state, resource) = worst_state(account, now);
                state_badge(state, resource)
            } else {
                html! { (DASH) }
            };
            let mut cells = vec![
                Cell::header(owner(view, kind, account.id)),
                Cell::plain(state),
                Cell::usage(fullest_share(account)),
            ];
            cells.extend(space_cells(account.space));
            cells.extend(if has_mdt {
                file_cells(account.files)
            } else {
                [None; 3].map(|unknown| Cell::number(unknown, DASH))
            });
            cells
        },
    )
}

/// Renders the limits in OST pools, in the same order as [`table`].
fn pool_table(view: &View<'_>, accounts: &[PoolAccount], kind: &str) -> Html {
    let now = now();
    let mut accounts: Vec<_> = accounts.iter().collect();
    accounts.sort_by_key(|PoolAccount { space, .. }| {
        Reverse((space.state(now) > QuotaState::WithinLimits, space.used))
    });

    let table = view.table("pools", "Limits in OST pools", &POOL_COLUMNS).render(
        accounts,
        |account| format!("{} {}", owner(view, kind, account.id), account.pool),
        |account| {
            let mut cells = vec![
                Cell::header(owner(view, kind, account.id)),
                Cell::unbroken(&account.pool),
                Cell::plain(state_badge(account.space.state(now), "space")),
                Cell::usage(account.space.share()),
            ];
            cells.extend(space_cells(account.space));
            cells
        },
    );
    html! {
        (table)
        p.note { "The granted space is the space that the owner uses, plus the quota that the pool's OSTs \
                  have reserved for the owner's future writes." }
    }
}

/// Returns the used share of the limit that the owner is closest to, on space or on files.
fn fullest_share(account: &Account) -> Option<f64> {
    account.space.share().into_iter().chain(account.files.share()).reduce(f64::max)
}

fn space_cells(kibibytes: Quota) -> [Cell; 3] {
    usage_and_limits(kibibytes).map(|value| Cell::size(value.map(|value| value * 1024.0)))
}

fn file_cells(files: Quota) -> [Cell; 3] {
    usage_and_limits(files).map(|value| Cell::optional_quantity(Unit::Count, value))
}

fn owner(view: &View<'_>, kind: &str, id: QuotaId) -> String {
    let id = id.0.to_string();
    if kind == "user" { view.site.names.label(&ActorKind::User.actor(&id)) } else { id }
}

fn gaps(summary: &Summary, target_count: usize) -> Html {
    html! {
        @if summary.is_estimated {
            p {
                (badge(Tone::Warning, "estimated"))
                "Before version 2.17, Lustre does not report the usage of projects on ZFS. The table \
                 therefore shows the quota granted to each project that has a limit. This amount includes \
                 quota that the targets have reserved for future writes."
            }
        } @else if summary.targets.len() < target_count {
            p {
                (badge(Tone::Warning, "partial")) "Only " (summary.targets.len()) " of " (target_count)
                " targets report their usage."
            }
        }
        @if summary.is_truncated {
            p {
                (badge(Tone::Warning, "partial"))
                "A server has more user, group or project ids than its observer can report. The observer \
                 omits the ids that use the least space."
            }
        }
        @if !summary.are_limits_known {
            p {
                (badge(Tone::Warning, "limits unknown"))
                "There is no current data from the quota master on MDT0000."
            }
        }
    }
}

fn usage_and_limits(quota: Quota) -> [Option<f64>; 3] {
    [Some(quota.used), quota.soft, quota.hard].map(|value| value.map(|value| value as f64))
}

fn worst_state(account: &Account, now: u64) -> (QuotaState, &'static str) {
    (account.space.state(now), "space").max((account.files.state(now), "file"))
}

/// `resource` is `space` or `file`.
fn state_badge(state: QuotaState, resource: &str) -> Html {
    match state {
        QuotaState::Unlimited => badge(Tone::Plain, "no limit"),
        QuotaState::WithinLimits => badge(Tone::Ok, "within limits"),
        QuotaState::OverSoftLimit { grace_seconds_left } => html! {
            (badge(Tone::Warning, format!("over soft {resource} limit")))
            @if let Some(seconds) = grace_seconds_left { small.name { "grace ends in " (span(seconds)) } }
        },
        QuotaState::GraceExpired => {
            badge(Tone::Warning, format!("over soft {resource} limit, grace expired"))
        }
        QuotaState::AtHardLimit => badge(Tone::Warning, format!("hard {resource} limit reached")),
    }
}
