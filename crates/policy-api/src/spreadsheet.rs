//! Makes text safe for the CSV files of `ctool du` and of the web UI.

/// Escapes a cell so that a spreadsheet does not evaluate it as a formula, even if it splits cells at `;`
/// (OWASP, CSV Injection). The caller must replace control characters.
pub fn without_formulas(text: &str) -> String {
    let parts = text.split(';').map(|part| format!("{}{part}", if is_formula(part) { "'" } else { "" }));
    parts.collect::<Vec<_>>().join(";")
}

fn is_formula(text: &str) -> bool {
    text.trim_start_matches(|c: char| c.is_whitespace() || c == '"').starts_with(['=', '+', '-', '@'])
}
