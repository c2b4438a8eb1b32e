//! Heat-maps: a row for each target, a column for each moment. A slow OST is seen at once, and a click leads to its page.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use maud::{Markup, html};

use super::{View, spans};
use crate::charts::heat::image;
use crate::charts::{Span, ticks};
use crate::figures::{Component, Figure, MDT, OST};
use crate::site::Target;
use crate::units::Unit;

/// Moments, and how wide one is on the screen.
const COLUMNS: (usize, usize) = (180, 5);
/// The least and the greatest height of a row, and what all rows together should have.
const HEIGHTS: (usize, usize, usize) = (1, 18, 720);
/// From this height on rows have their names beside them, in so much room.
const NAMES: (usize, usize) = (11, 170);
/// Room for times.
const BELOW: usize = 18;

/// Figures of which there is a map: those that say what is done.
fn figures() -> impl Iterator<Item = &'static Figure> {
    let of_mdt = MDT.iter().filter(|figure| OST.iter().all(|other| other.name != figure.name));
    OST.iter().chain(of_mdt).filter(|figure| figure.unit != Unit::Share)
}

/// The targets of a map in the order of its rows: those that have the figure.
fn rows<'v>(view: &View<'v>, figure: &str, file_system: &str) -> Vec<(&'v str, &'v Target)> {
    let is_chosen = |name: &str| {
        file_system.is_empty() || name.rsplit_once('-').is_some_and(|(system, _)| system == file_system)
    };
    let targets = view.site.targets.iter().map(|(name, target)| (&**name, target));
    targets
        .filter(|(name, target)| is_chosen(name) && target.component != Component::Mgt)
        .filter(|(_, target)| target.component.position(figure).is_some())
        .collect()
}

/// A map; `None` if there is no such figure.
pub fn page(view: &View<'_>, figure: &str, file_system: &str, span: Span) -> Option<Markup> {
    let figure = figures().find(|known| known.name == figure)?;
    let rows = rows(view, figure.name, file_system);
    let values: Vec<Vec<f32>> =
        rows.iter().map(|(name, _)| view.values(name, figure.name, span, COLUMNS.0)).collect();
    let most = values.iter().flatten().copied().filter(|value| value.is_finite()).fold(0.0, f32::max);
    let (from, to) = (view.now.saturating_sub(span.2), view.now);
    let width = COLUMNS.0 * COLUMNS.1;
    let height = (HEIGHTS.2 / rows.len().max(1)).clamp(HEIGHTS.0, HEIGHTS.1);
    let all = height * rows.len();
    let link = |figure: &str, span: &str| format!("/heat/{figure}?fs={file_system}&span={span}");
    Some(view.page(
        &format!("{}, by target", figure.title),
        html! {
            p.spans {
                @for other in figures() {
                    @if other.name == figure.name { b { (other.title) } " " }
                    @else { a href=(link(other.name, span.0)) { (other.title) } " " }
                }
            }
            (spans(span, |name| link(figure.name, name)))
            @if let Ok(image) = image(&values) {
                div.heat data-from=(from) data-to=(to) data-width=(width) {
                    svg width=(width + NAMES.1) height=(all + BELOW) role="img" aria-label="A row for each target, a column for each moment" {
                        image width=(width) height=(all) preserveAspectRatio="none"
                            href={ "data:image/png;base64," (BASE64_STANDARD.encode(image)) } {}
                        @for (number, (name, _)) in rows.iter().enumerate() {
                            a href={ "/target/" (name) "?span=" (span.0) } {
                                rect y=(number * height) width=(width) height=(height) data-row=(name) { title { (name) } }
                                @if height >= NAMES.0 { text x=(width + 6) y=(number * height + height * 3 / 4) { (name) } }
                            }
                        }
                        @for (at, text) in ticks(from, to) {
                            text.time x=((at - from) * width as u64 / (to - from).max(1)) y=(all + 14) data-at=(at) { (text) }
                        }
                    }
                }
                p { "Dark is nothing, bright is " (figure.unit.show(most)) ". What is not known has no colour." }
            } @else { p { "No target has this figure yet." } }
        },
    ))
}
