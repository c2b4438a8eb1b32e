//! `POST /api/v1/ha/file-systems/{name}/create` with `disks`: writes the file in `ha.d` and creates the file
//! system. Once the file is generated, the request runs the same code and the same checks as
//! `ctool fs create`.

use std::sync::Arc;

use coordinatool_base::api_error::ErrorKind;
use coordinatool_ha_api::file_system::Draft;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config;
use coordinatool_ha_model::file_system::site::Site;
use coordinatool_ha_model::jobs::order::JobOrder;
use coordinatool_ha_model::jobs::task::QUERY_TIME;
use coordinatool_http::envelope::Problem;

use super::ApiResult;
use super::commands::{Notes, respond};
use super::sent_files::FilesFromStandby;
use super::{Context, inventory};
use crate::configuration::new_file_system::{self, DiskChoice};
use crate::configuration::{ChangeRequest, NewFile, Proposal, blocking, invalid};
use crate::handle::Manager;

/// Generates the file for `disks`, and submits the command as a dry run first. Unless the request itself is a
/// dry run, it then writes the file and submits the command. If that fails, the file remains as a draft.
pub(super) async fn create(
    context: &Context,
    name: &str,
    disks: Vec<DiskChoice>,
    change: ChangeRequest,
) -> ApiResult {
    let manager = &context.manager;
    let Draft { text, warnings, .. } = draft(context, name.to_owned(), disks).await?;
    let file = NewFile { file_system: name.to_owned(), text };

    // A request that the engine would refuse must leave no file behind.
    let proposal = add_file_to_configuration(manager, file.clone(), FileMode::Preview).await?;
    let preview =
        submit(manager, name, proposal, &warnings, ChangeRequest { dry_run: true, ..change.clone() }).await?;
    if change.dry_run {
        return Ok(preview);
    }

    // Write the file before submitting the command. Without etcd, a manager that restarts needs the file to
    // continue the command.
    let proposal = add_file_to_configuration(manager, file, FileMode::Write).await?;
    submit(manager, name, proposal, &warnings, change).await.map_err(|mut problem| {
        problem
            .errors
            .push(format!("the draft ha.d/{name}.yaml was written before this error, and was not removed"));
        problem
    })
}

async fn draft(context: &Context, name: String, disks: Vec<DiskChoice>) -> Result<Draft, Problem> {
    let active = context.manager.config().await?;
    let config = inventory::merge_files_into_active_config(context, FilesFromStandby(None), &active)
        .await
        .map_err(invalid)?;
    let read_signatures = true;
    let surveys = inventory::surveys(&context.manager, &active, read_signatures, QUERY_TIME).await;
    blocking(move || {
        new_file_system::draft(Site { config: &config, surveys: &surveys }, &name, &disks)
            .map_err(|why| Problem::new(ErrorKind::Conflict, format!("cannot create {name:?}: {why}")))
    })
    .await
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FileMode {
    /// Only validate the configuration that the file would give.
    Preview,
    Write,
}

async fn add_file_to_configuration(
    manager: &Manager,
    file: NewFile,
    mode: FileMode,
) -> Result<Proposal, Problem> {
    let dry_run = mode == FileMode::Preview;
    let files = Arc::clone(&manager.versions()?.files);
    blocking(move || Proposal::with_new_file(&files, file, dry_run).map_err(invalid)).await
}

async fn submit(
    manager: &Manager,
    name: &str,
    proposal: Proposal,
    warnings: &[String],
    change: ChangeRequest,
) -> ApiResult {
    let warnings = warnings.iter().chain(&proposal.warnings).map(|warning| format!("warning: {warning}"));
    let difference = config::difference(&manager.config().await?, &proposal.config);
    let mut before: Vec<_> = warnings.collect();
    before.push(format!("write ha.d/{name}.yaml on {}", proposal.host));
    before.extend(difference.iter().map(|line| format!("configuration: {line}")));

    let order = Box::new(JobOrder::Create(name.to_owned()));
    let command = |config| Command::Jobs { order, config: Some(config) };
    let dry_run = change.dry_run;
    let answer = manager.versions()?.apply(manager.clone(), proposal, change, command).await?;
    respond(answer, dry_run, Notes { before, ..Notes::default() })
}
