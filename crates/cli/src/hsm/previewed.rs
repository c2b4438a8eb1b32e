//! Restricts `ctool request cancel` to the requests that existed when the user saw its preview.
//!
//! The daemon applies a filter to the requests that it has at that moment, and a prompt can be open for a
//! long time. So the confirmed requests are cancelled by their FIDs, in addition to the user's filter.

use std::collections::BTreeSet;

use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::print_error;
use coordinatool_cli_common::text::count;
use coordinatool_hsm_api::{Cookie, FidText, Select};

use super::queries::{for_each_listed_request, parse_request};
use super::selection::url_query;
use crate::outcome::CommandError;

/// The most FIDs that the daemon accepts in one selection.
const MAX_FIDS: usize = 1000;

/// A file and a cookie together identify a request.
type RequestIds = BTreeSet<(FidText, Cookie)>;

pub(super) struct PreviewedRequests(RequestIds);

impl PreviewedRequests {
    pub(super) async fn list(api: &Api, select: &Select) -> Result<Self, CommandError> {
        list_ids(api, select).await.map(Self)
    }

    /// Returns selections for the requests that were in the preview and that `select` still matches. Prints a
    /// notice if `select` now also matches other requests.
    pub(super) async fn narrow_selection(
        self,
        api: &Api,
        select: &Select,
    ) -> Result<Vec<Select>, CommandError> {
        let (confirmed, new): (RequestIds, RequestIds) =
            list_ids(api, select).await?.into_iter().partition(|id| self.0.contains(id));
        if !new.is_empty() {
            print_error(&format!(
                "not cancelling {} that began to match only after the preview; to cancel those too, repeat \
                 the command",
                count(new.len() as u64, "request")
            ));
        }

        // `new` has the requests that matched only after the preview. If a file has such a new request,
        // select each confirmed request of that file by its cookie. Select the other files by FID, several at
        // a time.
        let files_with_new: BTreeSet<FidText> = new.into_iter().map(|(fid, _)| fid).collect();
        let filter = Select { all: false, ..select.clone() };
        let mut selections = Vec::new();
        let mut other_files = Vec::new();
        for (fid, cookie) in confirmed {
            if files_with_new.contains(&fid) {
                selections.push(Select { fids: vec![fid], cookie: Some(cookie), ..filter.clone() });
            } else {
                other_files.push(fid);
            }
        }

        other_files.dedup();
        for fids in other_files.chunks(MAX_FIDS) {
            selections.push(Select { fids: fids.to_vec(), ..filter.clone() });
        }
        Ok(selections)
    }
}

async fn list_ids(api: &Api, select: &Select) -> Result<RequestIds, CommandError> {
    let path = format!("/api/v1/hsm/requests{}", url_query(select, &[]));
    let mut ids = RequestIds::new();
    let add_id = |json: &str| {
        let request = parse_request(json)?;
        ids.insert((request.fid, request.cookie));
        Ok(())
    };
    for_each_listed_request(api, &path, add_id).await?.require_complete()?;
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use lustreapi_sys::Fid;
    use serde_json::json;

    use super::*;
    use crate::aliases::Command;
    use crate::hsm::actions::cancel_with_prompt;
    use crate::hsm::mock_daemon::{MockDaemon, parse};
    use crate::outcome::{Outcome, block_on};

    fn request(file: u32, cookie: u64) -> (FidText, Cookie) {
        (FidText(Fid::new(1, file, 0)), Cookie(cookie))
    }

    /// Runs `cancel --all --wait`, while `during_prompt` changes the requests. Returns the remaining ones.
    fn cancel(requests: RequestIds, during_prompt: impl FnOnce(&mut RequestIds)) -> (Outcome, RequestIds) {
        let requests = Arc::new(Mutex::new(requests));
        let in_daemon = Arc::clone(&requests);
        let daemon = MockDaemon::start(move |path, body| {
            let mut requests = in_daemon.lock().unwrap();
            if path == "/api/v1/hsm/requests" {
                return requests.iter().map(|(fid, cookie)| json!({"fid": fid, "cookie": cookie})).collect();
            }

            let select: Select = serde_json::from_value(body["select"].clone()).unwrap();
            assert!(select.to_core().is_ok() && select.all == select.is_everything(), "{select:?}");
            let matches = |(fid, cookie): &(FidText, Cookie)| {
                (select.all || select.fids.contains(fid)) && select.cookie.is_none_or(|one| one == *cookie)
            };
            let selected = requests.iter().copied().filter(matches).count();
            if body["preview"] == false {
                requests.retain(|request| !matches(request));
            }
            json!({"selected": selected})
        });

        let Command::Cancel(options) = parse(&["cancel", "--all", "--wait"]) else { unreachable!() };
        let prompt = |_: &str| {
            during_prompt(&mut requests.lock().unwrap());
            Ok(true)
        };
        let outcome = block_on(cancel_with_prompt(&daemon.api, &options, prompt)).unwrap();
        (outcome, requests.lock().unwrap().clone())
    }

    #[test]
    fn requests_that_arrive_during_the_prompt_are_not_cancelled() {
        let previewed = (1..=2500).map(|file| request(file, file.into())).collect();
        let new = RequestIds::from([request(7, 9001), request(9000, 9002)]);
        assert_eq!(cancel(previewed, |requests| requests.extend(&new)), (Outcome::Done, new));
    }

    #[test]
    fn nothing_is_cancelled_if_the_previewed_requests_have_completed() {
        let new = RequestIds::from([request(1, 2)]);
        let result = cancel([request(1, 1)].into(), |requests| requests.clone_from(&new));
        assert_eq!(result, (Outcome::Nothing, new));
    }
}
