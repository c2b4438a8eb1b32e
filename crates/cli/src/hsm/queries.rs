//! The commands that only query the daemon about requests and movers.

use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::print;
use coordinatool_cli_common::table::{columns, page};
use coordinatool_cli_common::text::now;
use coordinatool_hsm_api::{DeadLetter, Ended, FileReport, Mover, Request, Select, Status};
use coordinatool_http_client::address::segment;
use serde_json::Value;

use super::record::DEFAULT_LIMIT;
use super::selection::{file, query};
use crate::options::common::JsonOption;
use crate::options::hsm::{ExplainOptions, HistoryOptions, RequestsOptions};
use crate::outcome::{CommandError, CommandResult, Outcome, print_json};
use crate::output::tables;

/// Reports an empty result. The message is omitted with `--json`.
fn report_empty(json: bool, text: &str) -> Outcome {
    if !json {
        print(&format!("{text}\n"));
    }
    Outcome::Nothing
}

/// Runs `ctool file explain`. The exit code is 3 if no file has a request, either in the daemon or on its
/// MDT.
pub async fn explain(api: &Api, options: &ExplainOptions) -> CommandResult {
    let mut found = false;
    let mut reports: Vec<Value> = Vec::new();
    for name in &options.files {
        let fid = file(name)?;
        let cookie = options.cookie.as_deref().map(|cookie| format!("&cookie={}", segment(cookie)));
        let path =
            format!("/api/v1/hsm/explain?fid={}{}", segment(&fid.to_string()), cookie.unwrap_or_default());

        if options.plain.json {
            let report: Value = api.get(&path).await?;
            found |= report["requests"].as_array().is_some_and(|requests| !requests.is_empty());
            found |= !report["at_mdt"].is_null();
            reports.push(report);
        } else {
            let report: FileReport = api.get(&path).await?;
            found |= !report.requests.is_empty() || report.at_mdt.is_some();
            print(&page(&tables::report(&report, name), columns()));
        }
    }

    if options.plain.json {
        print_json(&reports)?;
    }
    Ok(if found { Outcome::Done } else { Outcome::Nothing })
}

/// Runs `ctool request history` on the daemon's in-memory history.
pub async fn history(api: &Api, options: &HistoryOptions) -> CommandResult {
    let mut parameters = vec![("limit", options.limit.unwrap_or(DEFAULT_LIMIT).to_string())];
    if let Some(word) = &options.file {
        parameters.push(("fid", file(word)?.to_string()));
    }
    parameters.extend(options.mover.clone().map(|mover| ("mover", mover)));
    parameters.extend(options.status.map(|status| ("status", status.to_string())));
    if options.failed {
        parameters.push(("failed", "true".to_owned()));
    }
    let path = format!("/api/v1/hsm/history{}", query(&Select::default(), &parameters));

    if options.plain.json {
        return list_as_json(api, &path).await;
    }

    let all: Vec<Ended> = api.get(&path).await?;
    let status: Status = api.get("/api/v1/hsm/status").await?;
    if all.is_empty() {
        report_empty(false, "no matching completed requests in the daemon's history");
    } else {
        print(&tables::history(&all, columns()));
    }
    print(&page(&tables::remembered(status.history, status.started), columns()));
    Ok(if all.is_empty() { Outcome::Nothing } else { Outcome::Done })
}

/// Prints a list from the API unchanged. The exit code is 3 if it is empty.
async fn list_as_json(api: &Api, path: &str) -> CommandResult {
    let list: Value = api.get(path).await?;
    print_json(&list)?;
    Ok(if list.as_array().is_some_and(|list| !list.is_empty()) { Outcome::Done } else { Outcome::Nothing })
}

/// On a terminal, requests are printed in tables of this many rows, so that each table can size its columns.
const ROWS_PER_TABLE: usize = 500;

/// Runs `ctool request list`. The requests are printed as they arrive, because there may be millions.
pub async fn requests(api: &Api, options: &RequestsOptions) -> CommandResult {
    let select = options.which.resolve()?;
    let mut parameters = Vec::new();
    parameters.extend(options.state.clone().map(|state| ("state", state)));
    parameters.extend(options.limit.map(|limit| ("limit", limit.to_string())));
    let path = format!("/api/v1/hsm/requests{}", query(&select, &parameters));

    let mut printer = RequestPrinter::new(options.json);
    api.lines(&path, &mut |line| printer.add_line(line.trim())).await?;
    printer.flush();

    if !printer.is_complete {
        return Err(CommandError::Failed(
            "the daemon's response was truncated, so the list is incomplete".to_owned(),
        ));
    }
    Ok(if printer.count == 0 { report_empty(options.json, "no matching requests") } else { Outcome::Done })
}

/// Prints the lines of a streamed list of requests.
struct RequestPrinter {
    format: ListFormat,
    count: u64,
    /// Whether the line that closes the list has arrived.
    is_complete: bool,
}

enum ListFormat {
    Json,
    /// For a pipe or a file.
    FixedWidths,
    /// For a terminal. `rows` are the requests that have not been printed yet.
    Tables {
        columns: usize,
        rows: Vec<Request>,
    },
}

impl RequestPrinter {
    fn new(json: bool) -> Self {
        let format = match columns() {
            _ if json => ListFormat::Json,
            usize::MAX => ListFormat::FixedWidths,
            columns => ListFormat::Tables { columns, rows: Vec::new() },
        };
        Self { format, count: 0, is_complete: false }
    }

    /// Handles one line of the daemon's response. Prints its request at once, or in a table when
    /// `ROWS_PER_TABLE` rows have been collected.
    fn add_line(&mut self, line: &str) -> Result<(), ApiError> {
        // The daemon sends one request per line, between the envelope's opening and closing lines.
        if line.starts_with("{\"errors\"") || line.is_empty() {
            return Ok(());
        }
        if line.starts_with(']') {
            self.is_complete = true;
            return Ok(());
        }
        let json = line.strip_suffix(',').unwrap_or(line);

        match &mut self.format {
            ListFormat::Json => print(&format!("{json}\n")),
            ListFormat::FixedWidths => {
                let request = parse_request(json)?;
                if self.count == 0 {
                    print(&format!("{}\n", tables::request_header()));
                }
                print(&format!("{}\n", tables::request_line(&request)));
            }
            ListFormat::Tables { rows, .. } => {
                rows.push(parse_request(json)?);
                if rows.len() == ROWS_PER_TABLE {
                    self.flush();
                }
            }
        }
        self.count += 1;
        Ok(())
    }

    fn flush(&mut self) {
        if let ListFormat::Tables { columns, rows } = &mut self.format
            && !rows.is_empty()
        {
            print(&tables::requests(rows, *columns));
            rows.clear();
        }
    }
}

fn parse_request(json: &str) -> Result<Request, ApiError> {
    serde_json::from_str(json).map_err(|error| ApiError::Strange(error.to_string()))
}

/// Runs `ctool mover list`.
pub async fn movers(api: &Api, plain: JsonOption) -> CommandResult {
    let path = "/api/v1/hsm/movers";
    if plain.json {
        return list_as_json(api, path).await;
    }
    let all: Vec<Mover> = api.get(path).await?;
    // The list also has clients that connected to the mover port only to query the status.
    let shown: Vec<Mover> = all.into_iter().filter(|mover| mover.is_mover).collect();
    if shown.is_empty() {
        return Ok(report_empty(false, "no movers are connected or expected to reconnect"));
    }
    print(&tables::movers(&shown, now(), columns()));
    Ok(Outcome::Done)
}

/// Runs `ctool request failed`.
pub async fn failed_requests(api: &Api, plain: JsonOption) -> CommandResult {
    let path = "/api/v1/hsm/dead-letters";
    if plain.json {
        return list_as_json(api, path).await;
    }
    let all: Vec<DeadLetter> = api.get(path).await?;
    if all.is_empty() {
        return Ok(report_empty(false, "no failed requests"));
    }
    print(&tables::failed_requests(&all, now(), columns()));
    Ok(Outcome::Done)
}
