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
    #[serde(rename = "until")]
    pub expires_at_ns: Option<i64>,
    /// The other host names and the addresses for which the certificate is valid.
    #[serde(rename = "also")]
    pub other_names: Vec<String>,
    pub notes: Vec<String>,
}

pub(crate) fn table(certificates: Vec<CertificateInfo>) -> String {
    let mut table = Table::new(&["NAME", "ROLE", "UNTIL", "ALSO", "NOTES"]);
    for CertificateInfo { name, role, expires_at_ns, other_names, notes } in certificates {
        let until = expires_at_ns.map(moment).unwrap_or_default();
        // The JSON output keeps the role's stable name; the table shows its label.
        let role = role.map(|role| role.parse::<Role>().map_or(role, |known| known.label().to_owned()));
        table.row(vec![name, role.unwrap_or_default(), until, other_names.join(" "), notes.join("; ")]);
    }

    let mut text = String::new();
    table.print(columns(), &mut text);
    text
}
