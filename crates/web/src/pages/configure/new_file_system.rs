//! The form in which an administrator chooses the disks of a new file system. It leads to the confirmation
//! page of the action `create`.

use coordinatool_ha_api::file_system::device::Surveys;
use coordinatool_ha_api::file_system::status::Listing;
use maud::{Html, html};

use super::volumes::{DEVICE_QUERY, silent_host_warnings};
use super::{Cluster, page_with_tabs, query_time_note};
use crate::actions::{self, ActionScope};
use crate::auth::Role;
use crate::collect::Query;
use crate::disk_choice::{self, DiskChoice};
use crate::pages::parts::{hidden_fields, list};
use crate::pages::{Page, View};
use crate::site::volumes::{self, Volume};
use crate::units::bytes;

pub(crate) const PATH: &str = "/configure/new";
pub(crate) const REQUIRED_ROLE: Role = Role::Administrator;

pub(super) fn button(view: &View<'_>, cluster: &Cluster<'_>) -> Html {
    html! {
        @if view.role >= REQUIRED_ROLE { a.button.primary href=(cluster.page(PATH)) { "New file system…" } }
    }
}

pub(crate) fn page(view: &View<'_>) -> Option<Page> {
    page_with_tabs(view, "New file system", |cluster| {
        let surveys: Surveys = view.parsed_reply(&DEVICE_QUERY)?;
        let listing: Listing = view.parsed_reply(&Query::FileSystems)?;
        let mut free = volumes::find(&surveys, &listing.file_systems);
        free.retain(Volume::is_free);

        Ok(html! {
            (silent_host_warnings(&surveys))
            @if free.len() < 2 {
                p.card {
                    "A file system needs at least two free disks. The Volumes tab shows why a disk is not \
                     free."
                }
            } @else {
                (form(view, cluster, &free))
            }
            (query_time_note(view, &DEVICE_QUERY))
        })
    })
}

/// Renders the form with the name and one selector for each `free` disk. It changes nothing: submitting it
/// opens the confirmation page of `create`.
fn form(view: &View<'_>, cluster: &Cluster<'_>, free: &[Volume<'_>]) -> Html {
    // The second button reloads this page with the choices so far and `rest=ost`.
    let mut chosen = DiskChoice::all_in(view.url);
    if view.url.get("rest") == "ost" {
        choose_rest_as_osts(&mut chosen, free);
    }

    // The name of the file system is empty in this URL, because the user types it into the form. The
    // parameter `disks` tells the action `create` to use the chosen disks. Without that parameter, the action
    // uses a draft from the manager's configuration.
    let review =
        actions::url(cluster.manager_address, ActionScope::FileSystem, "", "create").with("disks", "chosen");
    html! {
        form.card.stack #disks action=(review.path()) {
            (hidden_fields(&review))
            label {
                "Name (up to 8 characters) "
                input name="name" value=(view.url.get("name")) maxlength="8" autocapitalize="none"
                    required;
            }
            p {
                "Choose at least one MDT (metadata) and one OST (file data), each with the server on which \
                 it normally runs. The other servers that see a disk take over if that server fails. A \
                 separate MGT (configuration) is optional."
            }
            @for volume in free { (disk_selector(volume, &chosen)) }
            p.row {
                button.primary { "Review…" } " "
                button formaction=(PATH) formnovalidate name="rest" value="ost" {
                    "Make all unused disks OSTs"
                }
            }
            p.note { "No disk is formatted until you confirm on the next page." }
        }
    }
}

/// The home of each added OST is the host that has the fewest OSTs so far.
fn choose_rest_as_osts(chosen: &mut Vec<DiskChoice>, free: &[Volume<'_>]) {
    for volume in free {
        let ost_count =
            |host: &&str| chosen.iter().filter(|one| one.role == "ost" && one.home == *host).count();
        if let Some(serial) = volume.serial
            && chosen.iter().all(|one| one.serial != serial)
            && let Some(home) = volume.seen.iter().map(|(host, _)| host.as_str()).min_by_key(ost_count)
        {
            chosen.push(DiskChoice::new("ost", home, serial));
        }
    }
}

/// Renders the selector of one disk, with an option for each role on each host that sees the disk. Renders
/// nothing for a disk without a serial number, by which the manager identifies it on all hosts.
fn disk_selector(volume: &Volume<'_>, chosen: &[DiskChoice]) -> Html {
    let devices_by_host = &volume.seen;
    let (Some(serial), Some((_, device))) = (volume.serial, devices_by_host.first()) else { return html! {} };
    let hosts: Vec<_> = devices_by_host.iter().map(|(host, _)| host.as_str()).collect();

    html! {
        div.row {
            select name=(disk_choice::PARAMETER) aria-label={ "Role of " (serial) } {
                option value="" { "Unused" }
                @for role in ["mdt", "ost", "mgt"] {
                    @for host in &hosts {
                        @let choice = DiskChoice::new(role, host, serial);
                        option value=(choice) selected[chosen.contains(&choice)] {
                            (role.to_uppercase()) " on " (host)
                        }
                    }
                }
            }
            div.text {
                b { (bytes(device.size as f64)) } " " (device.model.as_deref().unwrap_or("disk"))
                ", visible on " (list(&hosts))
                div.note { (device.path) @if !device.path.contains(serial) { ", serial " (serial) } }
            }
        }
    }
}
