//! The commands that only query the daemon about requests and movers.

use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::print;
use coordinatool_cli_common::table::{columns, page};
use coordinatool_cli_common::text::now;
use coordinatool_hsm_api::{DeadLetter, Ended, FileReport, Mover, Request, Select, Status};
use coordinatool_http_client::address::segment;
use serde_json::Value;

use super::record::DEFAULT_LIMIT;
use super::selection::{resolve_fid, resolve_path_or_fid, url_query};
use crate::options::common::JsonOption;
use crate::options::files::ExplainFileOptions;
use crate::options::hsm::{ExplainOptions, HistoryOptions, RequestsOptions};
use crate::outcome::{CommandError, CommandResult, Outcome, print_json};
use crate::output::tables;

fn report_empty(text: &str) -> Outcome {
    print(&format!("{text}\n"));
    Outcome::Nothing
}

/// Runs `ctool file explain` for names that are UTF-8.
pub async fn explain(api: &Api, options: &ExplainOptions) -> CommandResult {
    explain_files(api, &options.clone().into()).await
}

/// Runs `ctool file explain`. The exit code is 3 if no file has a request, either in the daemon or on its
/// MDT.
pub(crate) async fn explain_files(api: &Api, options: &ExplainFileOptions) -> CommandResult {
    let mut has_request = false;
    let mut reports: Vec<Value> = Vec::new();
    for name in &options.files {
        let fid = resolve_path_or_fid(name)?;
        let cookie = options.cookie.as_deref().map(|cookie| format!("&cookie={}", segment(cookie)));
        let path =
            format!("/api/v1/hsm/explain?fid={}{}", segment(&fid.to_string()), cookie.unwrap_or_default());

        // `at_mdt` is a request that the MDT has, but has not sent to the daemon. With `--json`, the response
        // stays untyped, so that it is printed unchanged.
        if options.plain.json {
            let report: Value = api.get(&path).await?;
            has_request |= report["requests"].as_array().is_some_and(|requests| !requests.is_empty());
            has_request |= !report["at_mdt"].is_null();
            reports.push(report);
        } else {
            let report: FileReport = api.get(&path).await?;
            has_request |= !report.requests.is_empty() || report.at_mdt.is_some();
            print(&page(&tables::report(&report, &name.to_string_lossy()), columns()));
        }
    }

    if options.plain.json {
        print_json(&reports)?;
    }
    Ok(if has_request { Outcome::Done } else { Outcome::Nothing })
}

/// Runs `ctool request history` on the daemon's in-memory history.
pub async fn history(api: &Api, options: &HistoryOptions) -> CommandResult {
    let mut parameters = vec![("limit", options.limit.unwrap_or(DEFAULT_LIMIT).to_string())];
    if let Some(word) = &options.file {
        parameters.push(("fid", resolve_fid(word)?.to_string()));
    }
    parameters.extend(options.mover.clone().map(|mover| ("mover", mover)));
    parameters.extend(options.status.map(|status| ("status", status.to_string())));
    if options.failed {
        parameters.push(("failed", "true".to_owned()));
    }
    let path = format!("/api/v1/hsm/history{}", url_query(&Select::default(), &parameters));

    if options.plain.json {
        return list_as_json(api, &path).await;
    }

    let completed: Vec<Ended> = api.get(&path).await?;
    let status: Status = api.get("/api/v1/hsm/status").await?;
    if completed.is_empty() {
        print("no matching completed requests in the daemon's history\n");
    } else {
        print(&tables::history(&completed, columns()));
    }

    // The history is limited and starts empty, so a footer shows how much it covers.
    let footer = tables::remembered(status.history, status.started);
    print(&page(&footer, columns()));
    Ok(if completed.is_empty() { Outcome::Nothing } else { Outcome::Done })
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
    let path = format!("/api/v1/hsm/requests{}", url_query(&select, &parameters));

    let mut printer = RequestPrinter::new(options.json);
    let end = for_each_listed_request(api, &path, |json| printer.add_request(json)).await?;
    printer.flush();
    end.require_complete()?;

    Ok(match printer.count {
        0 if options.json => Outcome::Nothing,
        0 => report_empty("no matching requests"),
        _ => Outcome::Done,
    })
}

/// How a streamed list of requests has ended.
#[must_use]
pub(super) enum ListEnd {
    Complete,
    Truncated,
}

impl ListEnd {
    pub(super) fn require_complete(self) -> Result<(), CommandError> {
        match self {
            Self::Complete => Ok(()),
            Self::Truncated => Err(CommandError::Failed(
                "the daemon's response was truncated, so the list is incomplete".to_owned(),
            )),
        }
    }
}

/// Calls `each` with the JSON text of each request in the list at `path`, as it arrives.
pub(super) async fn for_each_listed_request(
    api: &Api,
    path: &str,
    mut each: impl FnMut(&str) -> Result<(), ApiError>,
) -> Result<ListEnd, ApiError> {
    let mut end = ListEnd::Truncated;
    // The daemon sends one request per line, between the envelope's opening and closing lines.
    let mut on_line = |line: &str| match line.trim() {
        line if line.is_empty() || line.starts_with("{\"errors\"") => Ok(()),
        line if line.starts_with(']') => {
            end = ListEnd::Complete;
            Ok(())
        }
        line => each(line.strip_suffix(',').unwrap_or(line)),
    };
    api.lines(path, &mut on_line).await?;
    Ok(end)
}

/// Prints a streamed list of requests.
struct RequestPrinter {
    format: ListFormat,
    count: u64,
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
        Self { format, count: 0 }
    }

    /// Prints a request at once, or in a table when `ROWS_PER_TABLE` rows have been collected.
    fn add_request(&mut self, json: &str) -> Result<(), ApiError> {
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

pub(super) fn parse_request(json: &str) -> Result<Request, ApiError> {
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
        return Ok(report_empty("no movers are connected or expected to reconnect"));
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
        return Ok(report_empty("no failed requests"));
    }
    print(&tables::failed_requests(&all, now(), columns()));
    Ok(Outcome::Done)
}
