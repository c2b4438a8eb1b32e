//! The alert for a metadata storm by one job.

use super::{Alert, AlertSubject, Fault};
use crate::activity::ActorKind;
use crate::site::Site;
use crate::site::storms::Storm;
use crate::site::target::split_name;
use crate::units::Unit;

pub(crate) fn find(site: &Site) -> impl Iterator<Item = Alert> {
    site.storms.all().map(|(mdt, storm)| storm_alert(site, mdt, storm))
}

fn storm_alert(site: &Site, mdt: &str, storm: &Storm) -> Alert {
    let job = &storm.job;
    let owner = storm.user.map(|uid| format!(" of user {}", site.names.label(&ActorKind::User.actor(uid))));
    let text = format!(
        "metadata storm: job {job}{} sends {} operations per second, {} of all operations on {mdt}",
        owner.unwrap_or_default(),
        Unit::Count.show(storm.rate),
        Unit::Share.show(storm.share),
    );

    let alert = AlertSubject::target(mdt)
        .alert(Fault::JobStorm, &format!("storm {job}"), text)
        .with_since(storm.onset)
        .with_file_systems(split_name(mdt).map(|(_, file_system)| file_system));
    Alert { page: ActorKind::Job.actor(storm.id_on_node.as_ref().unwrap_or(job)).page(), ..alert }
}
