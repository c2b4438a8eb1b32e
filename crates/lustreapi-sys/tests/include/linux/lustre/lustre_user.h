/* SPDX-License-Identifier: MIT OR Apache-2.0
 *
 * A substitute for Lustre's header, which no distribution packages. It repeats this crate's ABI definitions in C, so that
 * the binding generator can be tested without Lustre. Set LUSTRE_INCLUDE to use the real header.
 */
#ifndef LUSTREAPI_SYS_LUSTRE_USER_H
#define LUSTREAPI_SYS_LUSTRE_USER_H

#include <linux/types.h>

#define PACKED __attribute__((packed))

struct lu_fid { __u64 f_seq; __u32 f_oid, f_ver; } PACKED;
struct hsm_extent { __u64 offset, length; } PACKED;

/* Structures exchanged between the kernel and a copytool. */
struct hsm_action_item {
	__u32 hai_len, hai_action;
	struct lu_fid hai_fid, hai_dfid;
	struct hsm_extent hai_extent;
	__u64 hai_cookie, hai_gid;
	char hai_data[];
} PACKED;
struct hsm_action_list {
	__u32 hal_version, hal_count;
	__u64 hal_compound_id, hal_flags;
	__u32 hal_archive_id, padding1;
	char hal_fsname[];
} PACKED;
struct hsm_copy {
	__u64 hc_data_version;
	__u16 hc_flags, hc_errval;
	__u32 padding;
	struct hsm_action_item hc_hai;
};
struct hsm_progress {
	struct lu_fid hp_fid;
	__u64 hp_cookie;
	struct hsm_extent hp_extent;
	__u16 hp_flags, hp_errval;
	__u32 padding;
};

/* Structures exchanged between user programs and the kernel. */
struct hsm_request { __u32 hr_action, hr_archive_id; __u64 hr_flags; __u32 hr_itemcount, hr_data_len; };
struct hsm_user_item { struct lu_fid hui_fid; struct hsm_extent hui_extent; } PACKED;
struct hsm_user_request { struct hsm_request hur_request; struct hsm_user_item hur_user_item[]; } PACKED;
struct hsm_user_state {
	__u32 hus_states, hus_archive_id, hus_in_progress_state, hus_in_progress_action;
	struct hsm_extent hus_in_progress_location;
};
struct hsm_current_action { __u32 hca_state, hca_action; struct hsm_extent hca_location; };
struct hsm_user_import {
	__u64 hui_size, hui_atime, hui_mtime;
	__u32 hui_atime_ns, hui_mtime_ns, hui_uid, hui_gid, hui_mode, hui_archive_id;
};

#endif
