//! Polls a policy engine. Standbys are polled too, because the active engine has no list of them.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_policy_api::status::Status;

use super::{Connection, SharedState};
use crate::site::ConnectionState;
use crate::site::policy::Engine;

const POLL_DELAY: Duration = Duration::from_secs(2);
/// An engine still counts as active for this long, so that a restart or a takeover raises no critical alert.
const TAKEOVER_GRACE: Duration = Duration::from_secs(10);

pub(crate) async fn poll_forever(mut known: Engine, mut connection: Connection, state: Arc<SharedState>) {
    let mut last_active = Instant::now();
    loop {
        let next = match poll_once(&mut connection, &known).await {
            Ok(next) => next,
            Err(error) => Engine { connection: ConnectionState::Lost(error.to_string()), ..known.clone() },
        };
        if next.is_active() {
            last_active = Instant::now();
        }
        let is_in_grace = known.is_active() && !next.is_active() && last_active.elapsed() < TAKEOVER_GRACE;
        if !is_in_grace {
            state.change_metrics(|site| site.engines.insert(next.address.clone(), next.clone()));
            known = next;
        }
        tokio::time::sleep(POLL_DELAY).await;
    }
}

async fn poll_once(connection: &mut Connection, known: &Engine) -> io::Result<Engine> {
    let status: Arc<Status> = connection.get("/api/v1/policy/status").await?;
    let usage = match (&status.headline, &known.usage) {
        (None, _) => None,
        (Some(headline), Some(usage)) if headline.time == usage.headline.time => known.usage.clone(),
        (Some(_), _) => connection.get("/api/v1/policy/usage").await?,
    };
    Ok(Engine { connection: ConnectionState::Responding, status: Some(status), usage, ..known.clone() })
}
