//! The HSM page of a file system: its daemons, request queues, movers and failed requests.

use coordinatool_hsm_api::display::{daemon_note, daemon_role, errno};
use coordinatool_hsm_api::{ApiStatus, ClassLoad, DaemonRole, DeadLetter, Failover, Load, Lock, Mover};
use maud::{Html, html};

use super::cell::Cell;
use super::parts::{DASH, badge, fact, get_form, list, or_dash, selector_links, stale_warning};
use super::table::Table;
use super::tone::Tone;
use super::{Page, View};
use crate::actions::{self, ActionScope};
use crate::auth::Role;
use crate::events::Subsystem;
use crate::natural_order::NaturalKey;
use crate::site::daemon::{HsmFile, oldest};
use crate::time::{format_time, seconds, span};
use crate::units::{Unit, bytes};
use crate::url::Url;

#[rustfmt::skip]
const QUEUE_COLUMNS: [&str; 8] = [
    "Action", "#Archive id", "#Queued", "#Running", "#Oldest", "#Completion rate", "Reason for waiting", "",
];
#[rustfmt::skip]
const MOVER_COLUMNS: [&str; 11] = [
    "Mover", "State", "Archive ids", "#Running", "#Queued for this mover", "#Limit", "#Completed", "#Failed",
    "#Throughput", "#Checksum failures", "",
];
const FAILED_COLUMNS: [&str; 7] = ["File", "Action", "Error", "Mover", "Hint", "Time", ""];

/// The context for rendering the tables of one daemon.
struct Hsm<'a> {
    view: &'a View<'a>,
    address: &'a str,
    status: &'a ApiStatus,
    /// The URL of the page that lists the daemon's individual requests.
    requests_page: Url,
}

/// Renders the page of the file system in the URL, or else of the first one.
pub(crate) fn page(view: &View<'_>) -> Option<Page> {
    let alerts =
        view.alerts_about(|alert| alert.subsystem == Subsystem::Hsm && !alert.kind.is_of_policy_engine());
    let Some(hsm) = Hsm::of_url(view) else {
        return Some(Page::new("HSM", html! { (alerts) (no_daemon_note()) }));
    };

    let status = hsm.status;
    let name = &status.fsname;
    let daemon = &view.site.daemons[hsm.address];
    let content = html! {
        (alerts)
        (hsm.toolbar())
        div { (stale_warning(&daemon.connection)) }
        (totals(status))
        @if let Some(group) = &status.failover { (hsm.daemons(group)) }
        (hsm.queues()) (hsm.movers()) (hsm.failed(&daemon.failed))
        div.grid.wide { (hsm.mdts()) (hsm.users()) }
        (view.widgets(name, &["hsm_queue&chart=area", "hsm_ended", "hsm_oldest", "hsm_bytes"]))
    };
    Some(Page::new(format!("HSM of {name}"), content))
}

/// Returns the files of the failed requests that [`page`] shows.
pub(crate) fn visible_files(view: &View<'_>) -> Vec<HsmFile> {
    let Some(hsm) = Hsm::of_url(view) else { return Vec::new() };
    let newest_first = view.site.daemons[hsm.address].failed.iter().rev();
    let visible = hsm
        .failed_table()
        .visible_rows(newest_first, failed_search_text, |failed| hsm.failed_request_cells(failed));
    visible.iter().map(|failed| hsm.file_of(failed)).collect()
}

fn failed_search_text(DeadLetter { fid, action, mover, errno: error, data, .. }: &&DeadLetter) -> String {
    format!("{fid} {action} {mover} {} {}", errno(*error), data.text)
}

fn no_daemon_note() -> Html {
    html! {
        p.card {
            "No HSM daemon has responded. Each file system needs a line in web.conf: " code { "hsm: HOST" }
        }
    }
}

fn totals(status: &ApiStatus) -> Html {
    let completion_rate = status.top.classes.iter().fold(0.0, |sum, queue| sum + queue.load.rate as f32);
    html! {
        dl.card.numbers {
            (fact("Queued", status.queued.sum()))
            (fact("Running", status.running.sum()))
            (fact("Completion rate", Unit::PerSecond.show(completion_rate)))
            (fact("Oldest request", or_dash(oldest(status).map(span))))
            (fact("Failed", status.dead_letters))
        }
    }
}

/// Renders the queues and movers of a file system's daemon.
pub(crate) fn queues_and_movers(view: &View<'_>, name: &str) -> Html {
    html! {
        @if let Some((address, status)) = view.site.hsm_of(name) {
            @let hsm = Hsm::new(view, address, status);
            (hsm.queues()) (hsm.movers())
        }
    }
}

fn load_cells(load: &Load) -> [Cell; 4] {
    [
        Cell::count(load.waiting),
        Cell::count(load.running),
        Cell::duration(load.oldest_ms.map(|age| age / 1000)),
        Cell::quantity(Unit::PerSecond, load.rate as f32),
    ]
}

fn mdt_name(index: Option<u32>) -> String {
    index.map_or("unknown".to_owned(), |index| format!("MDT{index:04x}"))
}

impl<'a> Hsm<'a> {
    fn new(view: &'a View<'a>, address: &'a str, status: &'a ApiStatus) -> Self {
        Self { view, address, status, requests_page: Url::of("/requests", &status.fsname) }
    }

    /// Selects the daemon of the file system in the URL, or else the first one.
    fn of_url(view: &'a View<'a>) -> Option<Self> {
        let (address, status) = view.site.hsm_of(view.url.get("name")).or(view.site.hsm().next())?;
        Some(Self::new(view, address, status))
    }

    /// Renders the choice of the file system, the FID lookup and the daemon's actions.
    fn toolbar(&self) -> Html {
        let name = &self.status.fsname;
        let file_systems = self.view.site.hsm().map(|(_, status)| (&*status.fsname, &*status.fsname));
        let lookup_fields = html! {
            input name="fid" aria-label="FID" placeholder="FID, from lfs path2fid";
            button { "Explain file status" }
        };
        html! {
            div.row {
                (selector_links(self.view.url, "name", name, file_systems))
                (get_form(&self.requests_page, lookup_fields))
                div.end { (self.view.action_buttons(self.address, ActionScope::Daemon, name, &["lock"])) }
            }
        }
    }

    /// Renders the active daemon and the standbys.
    fn daemons(&self, group: &Failover) -> Html {
        self.view.table("daemons", "Daemons", &["Daemon", "Role", "Health", "Version", "Note", ""]).render(
            &group.daemons,
            |daemon| format!("{} {}", daemon.name, daemon_role(daemon.role)),
            |daemon| {
                let is_standby = daemon.role == DaemonRole::Standby;
                let health = if daemon.healthy {
                    badge(Tone::Ok, "healthy")
                } else {
                    badge(Tone::Warning, "unhealthy")
                };
                let can_take_over = is_standby && daemon.healthy;
                vec![
                    Cell::header(&daemon.name),
                    Cell::plain(badge(
                        if is_standby { Tone::Plain } else { Tone::Ok },
                        daemon_role(daemon.role),
                    )),
                    Cell::plain(health),
                    Cell::plain(&daemon.version),
                    Cell::text(daemon_note(group, daemon)),
                    Cell::actions(html! { @if can_take_over { (self.switchover_button(&daemon.name)) } }),
                ]
            },
        )
    }

    fn switchover_button(&self, standby: &str) -> Html {
        let url = actions::url(self.address, ActionScope::Daemon, &self.status.fsname, "switchover")
            .with("value", standby);
        html! {
            @if self.view.role >= Role::Operator {
                a.button href=(url) aria-label={ "Switch over to " (standby) } { "Switch over…" }
            }
        }
    }

    fn queues(&self) -> Html {
        self.view.table("queues", "Queues", &QUEUE_COLUMNS).render(
            &self.status.top.classes,
            |queue| format!("{} {}", queue.action, queue.archive_id),
            |queue| self.queue_cells(queue),
        )
    }

    fn queue_cells(&self, queue: &ClassLoad) -> Vec<Cell> {
        let requests = self.requests_page.with("action", &queue.action).with("archive_id", queue.archive_id);
        let verbs: &[&str] = if queue.paused.is_some() { &["resume"] } else { &[] };
        let buttons = self.view.action_buttons(
            self.address,
            ActionScope::Archive,
            &queue.archive_id.to_string(),
            verbs,
        );

        let mut cells = vec![
            Cell::header(html! { a href=(requests) { (queue.action.to_lowercase()) } }),
            Cell::count(queue.archive_id),
        ];
        cells.extend(load_cells(&queue.load));
        cells.extend([Cell::text(self.waiting_reason(queue)), Cell::actions(buttons)]);
        cells
    }

    /// Renders the reason why a whole queue is waiting. The page of a single request shows the reasons
    /// specific to it.
    ///
    /// A queue has the requests with one action and one archive id. The reason is inferred from the daemon's
    /// status. The broadest obstacle is shown, because the others matter only once it is gone.
    fn waiting_reason(&self, queue: &ClassLoad) -> Html {
        if queue.load.waiting == 0 {
            return html! { (DASH) };
        }
        if self.status.lock != Lock::Unlocked {
            return badge(Tone::Warning, "the daemon is locked");
        }
        if let Some(error) = queue.paused {
            return html! { (badge(self.view.fault_tone(&self.status.fsname), "paused")) (errno(error)) };
        }

        // `movers` also lists command-line clients, so skip those. A mover without archive ids serves all
        // archives.
        let connected = self.status.movers.iter().filter(|mover| mover.is_mover && mover.connected);
        let eligible: Vec<_> = connected
            .filter(|mover| mover.archive_ids.is_empty() || mover.archive_ids.contains(&queue.archive_id))
            .collect();
        if eligible.is_empty() {
            return badge(self.view.fault_tone(&self.status.fsname), "no mover serves this archive");
        }
        if eligible.iter().all(|mover| mover.drained || mover.quarantined.is_some()) {
            return badge(Tone::Warning, "all eligible movers are drained or quarantined");
        }

        // A request is stranded if it may run only on certain movers, and none of those is connected.
        let stranded = self.status.stranded.iter();
        let stranded_requests: u64 = stranded
            .filter(|stranded| stranded.action == queue.action && stranded.archive_id == queue.archive_id)
            .map(|stranded| stranded.requests)
            .sum();
        if stranded_requests > 0 {
            return badge(
                self.view.fault_tone(&self.status.fsname),
                format!("requests with no eligible mover: {stranded_requests}"),
            );
        }
        html! { "waiting for a free mover" }
    }

    /// Renders the movers. Quarantined and disconnected ones come first.
    fn movers(&self) -> Html {
        let mut movers: Vec<_> = self.status.movers.iter().filter(|mover| mover.is_mover).collect();
        movers.sort_by_cached_key(|mover| {
            (mover.quarantined.is_none(), mover.connected, NaturalKey::of(&mover.id))
        });
        self.view.table("movers", "Movers", &MOVER_COLUMNS).render(
            movers,
            |mover| format!("{} {}", mover.id, coordinatool_hsm_api::display::mover_state(mover)),
            |mover| self.mover_cells(mover),
        )
    }

    /// Returns the cells for `MOVER_COLUMNS`. The throughput and the checksum failures are known only for a
    /// mover that sends reports.
    fn mover_cells(&self, mover: &Mover) -> Vec<Cell> {
        let (tone, verb) = match mover.state() {
            // `release` ends the quarantine. It is unrelated to releasing a file.
            "quarantined" => (self.view.fault_tone(&self.status.fsname), "release"),
            _ if mover.drained => (Tone::Warning, "undrain"),
            // Disconnected, or on trial after a quarantine.
            "away" | "probation" => (Tone::Warning, "drain"),
            _ => (Tone::Ok, "drain"),
        };
        let report = mover.report.as_ref();
        let throughput = report.map(|report| report.bytes_per_second as f64);

        vec![
            Cell::header(html! { a href=(self.requests_page.with("mover", &mover.id)) { (mover.id) } }),
            Cell::plain(badge(tone, coordinatool_hsm_api::display::mover_state(mover))),
            Cell::plain(
                html! { @if mover.archive_ids.is_empty() { "all" } @else { (list(&mover.archive_ids)) } },
            ),
            Cell::count(mover.running.sum()),
            Cell::count(mover.own_queue),
            Cell::optional_count(mover.limit),
            Cell::count(mover.done.sum()),
            Cell::count(mover.failed),
            Cell::number(throughput, or_dash(throughput.map(|rate| format!("{}/s", bytes(rate))))),
            Cell::optional_count(report.map(|report| report.checksum_failures)),
            Cell::actions(self.view.action_buttons(
                self.address,
                ActionScope::Mover,
                &mover.id,
                &[verb, "limit"],
            )),
        ]
    }

    fn failed_table(&self) -> Table<'a> {
        self.view.table("requests", "Failed requests", &FAILED_COLUMNS).with_short_pages()
    }

    fn file_of(&self, failed: &DeadLetter) -> HsmFile {
        HsmFile::new(&self.status.fsname, failed.fid)
    }

    /// Renders the failed requests, newest first.
    fn failed(&self, all: &[DeadLetter]) -> Html {
        let table = self
            .failed_table()
            .render(all.iter().rev(), failed_search_text, |failed| self.failed_request_cells(failed));

        // There are no buttons if the user's role permits neither verb.
        let buttons_for_all =
            self.view.action_buttons(self.address, ActionScope::Failed, "all", &["retry", "forget"]);
        html! {
            (table)
            (self.view.missing_names_note())
            p.row {
                @if all.len() > 1 && !buttons_for_all.clone().into_string().is_empty() {
                    span.note.end { "All " (all.len()) " failed requests: " } (buttons_for_all)
                }
            }
        }
    }

    fn failed_request_cells(&self, failed: &DeadLetter) -> Vec<Cell> {
        let error = html! {
            (errno(failed.errno))
            @if let Some(path) = &failed.missing {
                div.critical { "The archived copy of " (path) " is missing." }
            }
            @if let Some(at) = failed.retry { div.note { "Automatic retry at " (format_time(seconds(at))) } }
        };
        vec![
            Cell::header(html! {
                a href=(self.requests_page.with("fid", failed.fid)) { (failed.fid) }
                (self.view.path_and_owner(&self.file_of(failed)))
            }),
            Cell::plain(failed.action.to_lowercase()),
            Cell::text(error),
            Cell::unbroken(&failed.mover),
            Cell::plain(&failed.data.text),
            Cell::time(seconds(failed.failed)),
            Cell::actions(self.view.action_buttons(
                self.address,
                ActionScope::Failed,
                &failed.fid.to_string(),
                &["retry"],
            )),
        ]
    }

    fn mdts(&self) -> Html {
        self.view
            .table("mdts", "MDTs", &["MDT", "Action", "In the daemon", "#Still on the MDT"])
            .with_short_pages()
            .render(
                &self.status.top.mdts,
                |load| mdt_name(load.mdt),
                |load| {
                    vec![
                        Cell::header(mdt_name(load.mdt)),
                        Cell::plain(load.action.to_lowercase()),
                        Cell::unbroken(list(
                            load.states.iter().map(|(state, count)| format!("{count} {state}")),
                        )),
                        Cell::count(load.at_mdt),
                    ]
                },
            )
    }

    fn users(&self) -> Html {
        let columns = ["Owner (fair_share)", "#Queued", "#Running", "#Oldest", "#Completion rate"];
        self.view.table("users", "Top users", &columns).with_short_pages().render(
            &self.status.top.owners,
            |owner| owner.name.clone(),
            |owner| {
                let name = html! { (owner.kind) @if owner.name != owner.kind { " " (owner.name) } };
                std::iter::once(Cell::header(name)).chain(load_cells(&owner.load)).collect()
            },
        )
    }
}
