//! Renders the paths and the owners of the files of HSM requests.

use maud::{Html, html};

use super::View;
use crate::activity::ActorKind;
use crate::activity::names::Names;
use crate::file_names::FileName;
use crate::site::daemon::HsmFile;

impl View<'_> {
    /// Renders nothing unless the handler of the page has looked up the file.
    pub(super) fn path_and_owner(&self, file: &HsmFile) -> Html {
        html! {
            @if let Some(name) = self.file_names.known.get(file) {
                " " div.path { (path_and_owner(name, &self.site.names)) }
            }
        }
    }

    pub(super) fn missing_names_note(&self) -> Html {
        html! {
            @if let Some(error) = &self.file_names.error {
                p.note { "Paths and owners are not shown: " (error) "." }
            }
        }
    }
}

fn path_and_owner(file: &FileName, users: &Names) -> Html {
    html! {
        @match (&file.path, &file.problem) {
            (Some(path), _) => samp { (path) },
            (None, Some(problem)) => { "path unknown (" (problem) ")" }
            (None, None) => "path unknown",
        }
        @if let Some(uid) = file.uid { ", owner " (users.label(&ActorKind::User.actor(uid))) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_path_is_shown_as_text_with_its_owner() {
        for (path, expected) in [(Some("a/<b>`c`"), "<samp>a/&lt;b&gt;`c`</samp>"), (None, "timed out")] {
            let file =
                json!({"fid": "[0x200000401:0x1:0x0]", "path": path, "uid": 1041, "problem": "timed out"});
            let html = path_and_owner(&from_value(file).unwrap(), &Names::default()).into_string();
            assert!(html.contains(expected) && html.contains("1041"), "{html}");
        }
    }
}
