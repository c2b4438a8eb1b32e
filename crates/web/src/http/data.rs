//! Handlers for the reports of the Data page. Their pages have no live updates, because each needs a request
//! to the policy engine.

use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use axum::http::StatusCode;
use coordinatool_policy_api::survey::history::{DailySum, DailyUsage};
use coordinatool_policy_api::survey::profiles::OwnerKind;
use coordinatool_policy_api::survey::totals::LargeFile;

use super::export::{cell, csv, time};
use super::guard::UserRequest;
use super::live::static_page;
use super::{ErrorPage, HandlerResult};
use crate::auth::Role;
use crate::data_reports::{
    DIRECTORY_PARAMETER, HistoryQuery, ROLE_FOR_PATHS, Reports, date, owner_label, path_or_fid, profile_rows,
};
use crate::pages::data::{self, files, history, undelete};

/// Connects to the engine of the file system in the URL.
fn connect(request: &UserRequest) -> Result<Reports, ErrorPage> {
    let engine = request.snapshot.site.engine_of(request.url.get("name")).ok_or_else(ErrorPage::not_found)?;
    Ok(Reports::at(&request.app.apis, &engine.address)?)
}

fn engine_error_page(error: io::Error) -> ErrorPage {
    match error.kind() {
        ErrorKind::InvalidInput => {
            ErrorPage(StatusCode::CONFLICT, format!("The policy engine has rejected the request: {error}"))
        }
        _ => ErrorPage(StatusCode::BAD_GATEWAY, format!("The policy engine is not responding: {error}")),
    }
}

fn not_counted_yet() -> ErrorPage {
    ErrorPage(StatusCode::CONFLICT, "The policy engine has not counted the files yet.".to_owned())
}

/// An unknown number leaves its cell empty.
fn optional(number: Option<u64>) -> String {
    number.map(|number| number.to_string()).unwrap_or_default()
}

/// Exports one of the usage tables, with all its owners.
pub(crate) async fn usage_csv(request: UserRequest) -> HandlerResult {
    let profiles =
        connect(&request)?.profiles().await.map_err(engine_error_page)?.ok_or_else(not_counted_yet)?;
    let by = request.url.get("by");
    let rows = profile_rows(&profiles, by).ok_or_else(ErrorPage::not_found)?;

    let counted = time(data::unix_time(profiles.time));
    let rows = rows.into_iter().map(|(name, totals)| {
        [
            cell(&name),
            totals.all.files.to_string(),
            totals.all.bytes.to_string(),
            optional(totals.allocated_bytes()),
            totals.in_lustre.bytes.to_string(),
            totals.without_copy.bytes.to_string(),
            counted.clone(),
        ]
    });
    let titles =
        [by, "files", "bytes", "allocated_bytes", "in_lustre_bytes", "without_copy_bytes", "counted"];
    csv(&[request.url.get("name"), "usage", by], titles.map(cell), rows)
}

async fn load_history(request: &UserRequest) -> Result<(HistoryQuery, Vec<DailyUsage>), ErrorPage> {
    let query = HistoryQuery::from_url(&request.url).ok_or_else(|| {
        ErrorPage::invalid("To see a usage history, choose user, group or project. An id must be a number.")
    })?;
    Ok((query, connect(request)?.history(query).await.map_err(engine_error_page)?))
}

pub(crate) async fn history_page(request: UserRequest) -> HandlerResult {
    let (query, days) = load_history(&request).await?;
    static_page(request, move |view, _| Some(history::page(view, query, &days))).await
}

pub(crate) async fn history_csv(request: UserRequest) -> HandlerResult {
    let (query, days) = load_history(&request).await?;
    let rows = history::rows(query, &days).map(|(day, id, DailySum { files, bytes, allocated_bytes })| {
        let owner = id.map_or_else(|| "(other)".to_owned(), |id| id.to_string());
        [date(day.time), owner, files.to_string(), bytes.to_string(), optional(allocated_bytes)]
    });
    csv(
        &[request.url.get("name"), "history", query.kind.name()],
        ["date", query.kind.name(), "files", "bytes", "allocated_bytes"].map(cell),
        rows,
    )
}

/// Returns those of the largest files that are in the URL's directory.
async fn load_largest(request: &UserRequest) -> Result<Vec<LargeFile>, ErrorPage> {
    request.require(ROLE_FOR_PATHS)?;
    let largest = connect(request)?.largest(&request.user.name).await.map_err(engine_error_page)?;
    let mut largest = largest.ok_or_else(not_counted_yet)?;

    let directory = request.url.get(DIRECTORY_PARAMETER).trim_matches('/');
    largest.retain(|file| {
        Path::new(OsStr::from_bytes(file.path.as_deref().unwrap_or_default())).starts_with(directory)
    });
    Ok(largest)
}

pub(crate) async fn largest_page(request: UserRequest) -> HandlerResult {
    let largest = load_largest(&request).await?;
    // An older engine has only the files.
    let directories =
        connect(&request)?.directories(request.url.get(DIRECTORY_PARAMETER), &request.user.name).await;
    static_page(request, move |view, _| Some(files::largest(view, &directories, &largest))).await
}

pub(crate) async fn largest_csv(request: UserRequest) -> HandlerResult {
    let rows = load_largest(&request).await?.into_iter().map(|file| {
        [
            cell(&path_or_fid(&file)),
            file.size.to_string(),
            optional(file.allocated_bytes),
            cell(&owner_label(&request.snapshot.site, OwnerKind::User, file.uid)),
            time(data::unix_time(file.last_access)),
        ]
    });
    csv(
        &[request.url.get("name"), "largest"],
        ["path", "bytes", "allocated_bytes", "user", "last_access"].map(cell),
        rows,
    )
}

pub(crate) async fn preview_page(request: UserRequest) -> HandlerResult {
    request.require(ROLE_FOR_PATHS)?;
    let site = &request.snapshot.site;
    let rule =
        site.rule_of(request.url.get("name"), request.url.get("rule")).ok_or_else(ErrorPage::not_found)?;

    let preview =
        connect(&request)?.preview(&rule.name, &request.user.name).await.map_err(engine_error_page)?;
    static_page(request, move |view, _| files::preview(view, preview.as_ref())).await
}

/// Lists the deleted files, below a form that asks for a path. Choosing a path opens the dry run of the action.
pub(crate) async fn undelete_form(request: UserRequest) -> HandlerResult {
    request.require(Role::Administrator)?;
    let deleted = connect(&request)?.deleted(request.url.get(DIRECTORY_PARAMETER), &request.user.name).await;
    static_page(request, move |view, _| undelete::form(view, &deleted)).await
}
