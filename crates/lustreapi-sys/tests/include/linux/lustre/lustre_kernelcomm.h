/* SPDX-License-Identifier: MIT OR Apache-2.0
 *
 * A substitute for Lustre's header; see lustre_user.h.
 */
#ifndef LUSTREAPI_SYS_LUSTRE_KERNELCOMM_H
#define LUSTREAPI_SYS_LUSTRE_KERNELCOMM_H

#include <linux/types.h>

struct kuc_hdr {
	__u16 kuc_magic;
	__u8 kuc_transport, kuc_flags;
	__u16 kuc_msgtype, kuc_msglen;
} __attribute__((aligned(8)));
struct lustre_kernelcomm { __u32 lk_wfd, lk_rfd, lk_uid, lk_group, lk_data_count, lk_flags; } __attribute__((packed));

#endif
