//! The types that the generator makes of the headers are laid out as those that were written by hand.
//!
//! `LUSTRE_INCLUDE` names the headers: Lustre's own, or with `tests/include` what this crate knows of them, so that at least
//! the generator is tested where there is no Lustre.

#![cfg(feature = "bindgen")]

use std::mem::{align_of, offset_of, size_of};

use lustreapi_sys::{abi, system};

macro_rules! same {
    ($($type:ident: $($field:ident),*;)*) => {$(
        let layout = (size_of::<system::$type>(), align_of::<system::$type>());
        assert_eq!(layout, (size_of::<abi::$type>(), align_of::<abi::$type>()), stringify!($type));
        $(
            let offset = offset_of!(system::$type, $field);
            assert_eq!(offset, offset_of!(abi::$type, $field), "{}.{}", stringify!($type), stringify!($field));
        )*
    )*};
}

#[test]
fn generated_types_are_laid_out_as_ours() {
    same! {
        lu_fid: f_seq, f_oid, f_ver;
        hsm_extent: offset, length;
        hsm_action_item: hai_len, hai_action, hai_fid, hai_dfid, hai_extent, hai_cookie, hai_gid;
        hsm_action_list: hal_version, hal_count, hal_compound_id, hal_flags, hal_archive_id;
        hsm_copy: hc_data_version, hc_flags, hc_errval, hc_hai;
        hsm_progress: hp_fid, hp_cookie, hp_extent, hp_flags, hp_errval;
        hsm_request: hr_action, hr_archive_id, hr_flags, hr_itemcount, hr_data_len;
        hsm_user_item: hui_fid, hui_extent;
        hsm_user_request: hur_request;
        hsm_user_state: hus_states, hus_archive_id, hus_in_progress_state, hus_in_progress_action,
            hus_in_progress_location;
        hsm_current_action: hca_state, hca_action, hca_location;
        hsm_user_import: hui_size, hui_atime, hui_mtime, hui_atime_ns, hui_mtime_ns, hui_uid, hui_gid, hui_mode,
            hui_archive_id;
        kuc_hdr: kuc_magic, kuc_transport, kuc_flags, kuc_msgtype, kuc_msglen;
        lustre_kernelcomm: lk_wfd, lk_rfd, lk_uid, lk_group, lk_data_count, lk_flags;
    }
}
