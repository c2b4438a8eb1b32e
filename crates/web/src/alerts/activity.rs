//! The alert for a metadata storm by one job.

use super::rules::AlertSubject;
use super::{Alert, Fault, Severity};
use crate::activity::ActorKind;
use crate::events::Subsystem;
use crate::site::Site;
use crate::site::storms::Storm;
use crate::site::target::split_name;
use crate::units::Unit;

const ADVICE: &str = "A storm can slow down the file system for all users. Contact the job's owner, or suspend the job in the batch system.";

pub fn find(site: &Site) -> impl Iterator<Item = Alert> {
    site.storms.all().map(|(mdt, Storm { job, user, rate, share, onset })| {
        let owner = user.map(|user| format!(" of user {}", site.names.label(&ActorKind::User.actor(user))));
        let text = format!(
            "metadata storm: job {job}{} sends {} operations per second, {} of all operations on {mdt}",
            owner.unwrap_or_default(),
            Unit::Count.show(*rate),
            Unit::Share.show(*share),
        );
        let about = AlertSubject { part: Subsystem::Lustre, subject: mdt, page: "/target" };
        let alert = about
            .alert(Severity::Warning, &format!("storm {job}"), text)
            .advise(ADVICE, "")
            .reporting(Fault::JobStorm);
        let alert = alert.of(split_name(mdt).map(|(_, file_system)| file_system));
        Alert { page: ActorKind::Job.actor(job).page().to_string(), since: *onset, ..alert }
    })
}
