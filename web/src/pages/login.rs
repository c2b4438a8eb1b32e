//! All that is there without an account.

use maud::{Markup, html};

/// Asks for name and password, and says what was wrong.
pub fn page(problem: Option<&str>) -> Markup {
    super::layout(
        "Log in",
        html! {
            main.login {
                h1 { "coordinatool" }
                form method="post" action="/login" {
                    label { "Name" input name="name" autocomplete="username" required autofocus; }
                    label { "Password" input name="password" type="password" autocomplete="current-password" required; }
                    button { "Log in" }
                }
                @if let Some(problem) = problem { p.error role="alert" { (problem) } }
            }
        },
    )
}
