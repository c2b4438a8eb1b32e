//! Renders the list of `ctool cert show`.

use coordinatool_cli_common::table::{Table, columns};
use coordinatool_cli_common::text::moment;
use coordinatool_tls::pki::Role;
use serde::Serialize;

/// One row of `ctool cert show`.
#[derive(Debug, Default, Serialize)]
pub(crate) struct CertificateInfo {
    pub name: String,
    pub role: Option<String>,
    /// The expiry time, in nanoseconds since the epoch.
    pub until: Option<i64>,
    pub also: Vec<String>,
    pub notes: Vec<String>,
}

pub(crate) fn table(certificates: Vec<CertificateInfo>) -> String {
    let mut table = Table::new(&["NAME", "ROLE", "UNTIL", "ALSO", "NOTES"]);
    for CertificateInfo { name, role, until, also, notes } in certificates {
        let until = until.map(moment).unwrap_or_default();
        // The JSON output keeps the role's stable name; the table shows its label.
        let role = role.map(|role| role.parse::<Role>().map_or(role, |known| known.label().to_owned()));
        table.row(vec![name, role.unwrap_or_default(), until, also.join(" "), notes.join("; ")]);
    }

    let mut text = String::new();
    table.print(columns(), &mut text);
    text
}
