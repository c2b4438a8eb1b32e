//! The pages, as HTML that can be read without a script.

pub mod dashboard;
pub mod heat;
pub mod login;
pub mod servers;
pub mod target;

use maud::{DOCTYPE, Markup, html};

use crate::charts::{SPANS, Span};
use crate::history::History;
use crate::problems::{Problem, Severity, problems};
use crate::site::Site;
use crate::units::Unit;

/// What a page is made of.
#[derive(Debug)]
pub struct View<'a> {
    /// What is known.
    pub site: &'a Site,
    /// What was.
    pub history: &'a History,
    /// The present, in seconds since 1970.
    pub now: u64,
    /// Who looks.
    pub user: &'a str,
}

impl View<'_> {
    /// A page around its content.
    pub fn page(&self, title: &str, content: Markup) -> Markup {
        let found = problems(self.site, self.now);
        layout(
            title,
            html! {
                nav {
                    a href="/" { "Dashboard" }
                    a href="/heat/write" { "Heat-maps" }
                    a href="/servers" { "Servers" }
                    @for name in self.site.file_systems().keys() { a href={ "/fs/" (name) } { (name) } }
                    form method="post" action="/logout" { (self.user) " " button { "Log out" } }
                }
                main {
                    h1 { (title) }
                    (content)
                    @if !found.is_empty() && title != "Dashboard" {
                        p { a href="/#problems" { (found.len()) " things need attention" } }
                    }
                }
            },
        )
    }

    /// Values of a figure over a span until now, summed up over some targets.
    pub fn sum<'t>(
        &self,
        targets: impl Iterator<Item = &'t str>,
        figure: &str,
        span: Span,
        points: usize,
    ) -> Vec<f32> {
        let mut sum = vec![f32::NAN; points];
        for target in targets {
            for (sum, value) in sum.iter_mut().zip(self.values(target, figure, span, points)) {
                if value.is_finite() {
                    *sum = if sum.is_finite() { *sum + value } else { value };
                }
            }
        }
        sum
    }

    /// Values of a figure of a target over a span until now.
    pub fn values(&self, target: &str, figure: &str, span: Span, points: usize) -> Vec<f32> {
        let component = self.site.targets.get(target).map(|target| target.component);
        let Some((component, position)) = component.and_then(|one| Some((one, one.position(figure)?))) else {
            return vec![f32::NAN; points];
        };
        let range = self.now.saturating_sub(span.2)..self.now;
        self.history.read(target, component.figures().len(), position, range, points)
    }
}

/// A page, whoever looks.
fn layout(title: &str, body: Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) " · coordinatool" }
                link rel="stylesheet" href="/style.css";
                script src="/live.js" defer {}
            }
            body { (body) }
        }
    }
}

/// A choice of how far to look back. `link` makes the address for a span.
fn spans(chosen: Span, link: impl Fn(&str) -> String) -> Markup {
    html! {
        p.spans {
            "Last "
            @for (name, title, _) in SPANS {
                @if name == chosen.0 { b { (title) } " " } @else { a href=(link(name)) { (title) } " " }
            }
        }
    }
}

/// What needs attention, as a list.
fn problem_list(problems: &[Problem]) -> Markup {
    html! {
        ul.problems {
            @for problem in problems {
                li.error[problem.severity == Severity::Error] {
                    b { (problem.subject) } " " (problem.text) ". "
                    small { (problem.advice) }
                }
            }
        }
    }
}

/// A part of a whole, as a bar with its number.
fn bar(share: f32) -> Markup {
    html! {
        @if share.is_finite() {
            span.share { meter value=(share) high="0.9" {} " " (Unit::Share.show(share)) }
        } @else { "–" }
    }
}
