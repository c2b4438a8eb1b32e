//! The servers, and whether they tell how they are.

use maud::{Markup, html};

use super::View;
use crate::units::span;

/// All of them.
pub fn page(view: &View<'_>) -> Markup {
    let targets = |server: &str| {
        let own = view
            .site
            .targets
            .iter()
            .filter(|(_, target)| target.server == server && target.is_fresh(view.now));
        own.map(|(name, _)| name.clone()).collect::<Vec<_>>()
    };
    view.page(
        "Servers",
        html! {
            table {
                tr { th { "Server" } th { "Observer" } th { "Lustre" } th { "Health" } th { "Network" } th { "Targets" } }
                @for (name, server) in &view.site.servers {
                    tr {
                        th { (name) }
                        td {
                            @match (&server.problem, server.seen) {
                                (Some(why), _) => span.error { (why) },
                                (None, Some(seen)) => { "answered " (span(view.now.saturating_sub(seen))) " ago" },
                                (None, None) => "not asked yet",
                            }
                            @for complaint in &server.complaints { br; small { (complaint) } }
                        }
                        td { (server.version.as_deref().unwrap_or("–")) }
                        td { (server.health.as_deref().unwrap_or("–")) }
                        td { @for interface in &server.interfaces { (interface.nid) " " (interface.status) br; } }
                        td { @for target in targets(name) { a href={ "/target/" (target) } { (target) } " " } }
                    }
                }
            }
        },
    )
}
