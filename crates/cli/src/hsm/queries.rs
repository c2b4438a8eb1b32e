//! The commands that only query the daemon about requests and movers.

use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::print;
use coordinatool_cli_common::table::{columns, page};
use coordinatool_cli_common::text::now;
use coordinatool_hsm_core::ops::{DeadLetter, Ended, FileReport, Mover, Request, Status};
use coordinatool_http_client::address::segment;
use serde_json::Value;

use super::options::{ExplainOptions, HistoryOptions, Plain, RequestsOptions};
use super::record::USUAL;
use super::selection::{file, query};
use super::{Outcome, Run, Stop, print_json};
use crate::hsm::render;

/// Reports an empty result. The message is omitted with `--json`.
fn report_empty(json: bool, text: &str) -> Outcome {
    if !json {
        print(&format!("{text}\n"));
    }
    Outcome::Nothing
}

/// Runs `ctool file explain`. The exit code is 3 if no file has a request, either in the daemon or on its
/// MDT.
pub async fn explain(api: &Api, options: &ExplainOptions) -> Run {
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
            print(&page(&render::report(&report, name), columns()));
        }
    }
    if options.plain.json {
        print_json(&reports)?;
    }
    Ok(if found { Outcome::Done } else { Outcome::Nothing })
}

/// Runs `ctool request history` on the daemon's in-memory history.
pub async fn history(api: &Api, options: &HistoryOptions) -> Run {
    let mut more = vec![("limit", options.limit.unwrap_or(USUAL).to_string())];
    if let Some(word) = &options.file {
        more.push(("fid", file(word)?.to_string()));
    }
    let mut add = |name, value: Option<String>| more.extend(value.map(|value| (name, value)));
    add("mover", options.mover.clone());
    add("status", options.status.map(|status| status.to_string()));
    add("failed", options.failed.then(|| "true".to_owned()));
    let path = format!("/api/v1/hsm/history{}", query(&coordinatool_hsm_core::ops::Select::default(), &more));
    if options.plain.json {
        return list_as_json(api, &path).await;
    }
    let all: Vec<Ended> = api.get(&path).await?;
    let status: Status = api.get("/api/v1/hsm/status").await?;
    if all.is_empty() {
        report_empty(false, "no matching completed requests in the daemon's history");
    } else {
        print(&render::history(&all, columns()));
    }
    print(&page(&render::remembered(status.history, status.started), columns()));
    Ok(if all.is_empty() { Outcome::Nothing } else { Outcome::Done })
}

/// Prints a list from the API unchanged. The exit code is 3 if it is empty.
async fn list_as_json(api: &Api, path: &str) -> Run {
    let list: Value = api.get(path).await?;
    print_json(&list)?;
    Ok(if list.as_array().is_some_and(|list| !list.is_empty()) { Outcome::Done } else { Outcome::Nothing })
}

/// On a terminal, requests are printed in tables of this many rows, so that each table can size its columns.
const ROWS_PER_TABLE: usize = 500;

/// Runs `ctool request list`. The requests are printed as they arrive, because there may be millions.
pub async fn requests(api: &Api, options: &RequestsOptions) -> Run {
    let select = options.which.resolve()?;
    let state = options.state.clone().map(|state| ("state", state));
    let more: Vec<_> =
        state.into_iter().chain(options.limit.map(|limit| ("limit", limit.to_string()))).collect();
    let path = format!("/api/v1/hsm/requests{}", query(&select, &more));
    let columns = columns();
    let mut screen: Vec<Request> = Vec::new();
    let mut seen: u64 = 0;
    let mut ended = false;
    let mut each = |line: &str| -> Result<(), ApiError> {
        let line = line.trim();
        // The daemon sends one request per line. Skip the envelope's opening and closing lines.
        if line.starts_with("{\"errors\"") || line.is_empty() {
            return Ok(());
        }
        if line.starts_with(']') {
            ended = true;
            return Ok(());
        }
        let text = line.strip_suffix(',').unwrap_or(line);
        if options.json {
            print(&format!("{text}\n"));
        } else {
            let request: Request =
                serde_json::from_str(text).map_err(|error| ApiError::Strange(error.to_string()))?;
            if columns < usize::MAX {
                screen.push(request);
                if screen.len() == ROWS_PER_TABLE {
                    print(&render::requests(&std::mem::take(&mut screen), columns));
                }
            } else {
                if seen == 0 {
                    print(&format!("{}\n", render::request_header()));
                }
                print(&format!("{}\n", render::request_line(&request)));
            }
        }
        seen += 1;
        Ok(())
    };
    api.lines(&path, &mut each).await?;
    if !screen.is_empty() {
        print(&render::requests(&screen, columns));
    }
    if !ended {
        return Err(Stop::Failed(
            "the daemon's response was truncated, so the list is incomplete".to_owned(),
        ));
    }
    Ok(if seen == 0 { report_empty(options.json, "no matching requests") } else { Outcome::Done })
}

/// Runs `ctool mover list`.
pub async fn movers(api: &Api, plain: Plain) -> Run {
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
    print(&render::movers(&shown, now(), columns()));
    Ok(Outcome::Done)
}

/// Runs `ctool request failed`.
pub async fn dead_letters(api: &Api, plain: Plain) -> Run {
    let path = "/api/v1/hsm/dead-letters";
    if plain.json {
        return list_as_json(api, path).await;
    }
    let all: Vec<DeadLetter> = api.get(path).await?;
    if all.is_empty() {
        return Ok(report_empty(false, "no failed requests"));
    }
    print(&render::letters(&all, now(), columns()));
    Ok(Outcome::Done)
}
