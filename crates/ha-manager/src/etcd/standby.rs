//! The event loop of a [`Standby`].

use std::io;

use coordinatool_ha_core::election::{Output, Standby};
use coordinatool_system::clock::Clock;
use coordinatool_system::logging::NOTICE;
use tokio::sync::watch;

use super::{Client, CopyFile};
use crate::handle::Leadership;

/// Runs as a standby until this manager is elected, and then returns the state stored in etcd. Fails if the
/// local copy cannot be written. Meanwhile, it keeps that copy up to date, and publishes the current leader
/// through `leadership`. `is_outranked` is true while another standby would be a better leader.
pub(crate) async fn wait_until_elected(
    standby: &mut Standby,
    clock: Clock,
    client: &mut Client,
    state_copy: &mut CopyFile,
    leadership: watch::Sender<Leadership>,
    is_outranked: watch::Receiver<bool>,
) -> io::Result<Vec<u8>> {
    loop {
        clock.sleep_until(standby.next_deadline()).await;
        let Some(request) = standby.request(clock.now().mono) else { continue };
        let etcd_response = client.send(&request).await;

        // An outranked standby lets the better one win the election.
        standby.set_outranked(*is_outranked.borrow());
        match standby.answered(clock.now().mono, etcd_response) {
            Some(Output::Elected(stored_state)) => return Ok(stored_state),
            // Every other output tells the standby to replace or extend its local copy of the state.
            Some(state_change) => state_copy.write(state_change).await?,
            None => {}
        }

        // The API forwards requests to the leader, or explains why there is none.
        let current = Leadership {
            leader: standby.leader().cloned(),
            takeover_obstacle: standby.trouble().map(str::to_owned),
        };
        let previous = leadership.send_replace(current.clone());
        log_changes(&previous, &current);
    }
}

fn log_changes(previous: &Leadership, current: &Leadership) {
    if current.leader != previous.leader
        && let Some(leader) = &current.leader
    {
        tracing::info!(target: NOTICE, "standing by: the leader is the manager on {}", leader.host);
    }
    match (&previous.takeover_obstacle, &current.takeover_obstacle) {
        (None, Some(why)) => tracing::warn!("this manager cannot take over: {why}"),
        (Some(_), None) => tracing::warn!("this manager can take over again"),
        _ => {}
    }
}
