//! Requests from an outdated store, whose cookies the MDT may have given to other requests.

use lustreapi_sys::abi::HS_ARCHIVED;

use super::*;

/// The request that has cookie 1 at the MDT.
#[derive(Debug, Clone, Copy)]
enum AtMdt {
    Archive(Fid),
    Remove,
    Restore { bound_to: Option<Fid> },
}

impl AtMdt {
    /// Follows Lustre's `mdt_hsm_update_request_state`.
    fn progress(&mut self, fid: Fid) -> i32 {
        let is_accepted = match self {
            Self::Archive(file) => *file == fid,
            Self::Remove => true,
            Self::Restore { bound_to } => *bound_to.get_or_insert(fid) == fid,
        };
        if is_accepted { 0 } else { EINVAL }
    }
}

#[test]
fn a_recovered_request_runs_only_if_its_cookie_is_still_its_own() {
    let unbound = AtMdt::Restore { bound_to: None };
    for (request, mut at_mdt, runs) in [
        (archive(1, ""), AtMdt::Archive(fid(1)), true),
        (archive(1, ""), AtMdt::Archive(fid(2)), false),
        (archive(1, ""), AtMdt::Remove, false),
        (archive(1, ""), unbound, false),
        (remove(1, ""), AtMdt::Remove, true),
        (remove(1, ""), AtMdt::Archive(fid(2)), false),
        (remove(1, ""), unbound, false),
    ] {
        let action = request.action;
        let mut s = Session::new(with_lustre());
        s.recover(vec![(request, None)], true);
        s.mover(1, "m0");
        s.recv(1, ANY);

        let mut answered = 0;
        for _ in 0..60 {
            s.pass(1);
            loop {
                let Some(call) = calls(&s.visible).nth(answered).cloned() else { break };
                answered += 1;
                match call {
                    LustreCall::KeepAlive { key, .. } => s.mdt_reply(call.answer(at_mdt.progress(key.fid))),
                    LustreCall::State { key, .. } => {
                        s.state(key, if action == Action::Remove { HS_ARCHIVED } else { 0 })
                    }
                    LustreCall::Logged { key, number } => {
                        s.mdt_reply(LustreAnswer::Logged { key, number, logged: Ok(Some(action)) })
                    }
                    _ => s.mdt_reply(call.answer(0)),
                };
            }
        }

        let outcome = (cookies(&s.visible, 1), resubmitted_cookies(&s.visible), completions(&s.visible));
        let expected = if runs { (vec![1], vec![], vec![]) } else { (vec![], vec![1], vec![]) };
        assert_eq!(outcome, expected, "{action} with {at_mdt:?}");
    }
}
