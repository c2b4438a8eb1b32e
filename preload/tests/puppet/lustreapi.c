/* A mock liblustreapi.so.1. It has the structure layouts that the preload library relies on, performs no HSM operation,
 * and logs each call as one line in the file named by PUPPET_LOG. */
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "hsm.h"

struct copy { uint64_t data_version; uint16_t flags, errval; uint32_t padding; struct item item; };
struct ct { int magic; char *mnt; void *kuch; int mnt_fd, open_by_fid_fd; void *kuc; };
struct hcp { uint32_t magic; int32_t source_fd, data_fd; const struct ct *ct; struct copy copy; uint64_t statx[32]; };
struct progress {
	struct fid fid;
	uint64_t cookie;
	struct extent extent;
	uint16_t flags, errval;
	uint32_t padding;
};
_Static_assert(sizeof(struct hcp) == 368, "hcp");
_Static_assert(sizeof(struct copy) == 88, "copy");
_Static_assert(sizeof(struct progress) == 48, "progress");

static void log_call(const char *format, ...)
{
	const char *path = getenv("PUPPET_LOG");
	char line[512];
	va_list ap;
	int fd, n;

	va_start(ap, format);
	n = vsnprintf(line, sizeof(line), format, ap);
	va_end(ap);
	if (!path || (fd = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0644)) < 0)
		return;
	if (write(fd, line, n) != n)
		abort();
	close(fd);
}

/* Returns a call's result from an environment variable, which the puppet's "set" command changes. */
static int mock_result(const char *name)
{
	const char *value = getenv(name);

	return value ? atoi(value) : 0;
}

int llapi_search_fsname(const char *path, char *name)
{
	(void)path;
	strcpy(name, "testfs0");
	return 0;
}

int llapi_hsm_copytool_register(struct ct **ct, const char *mnt, int count, int *ids, int flags)
{
	(void)ct; (void)mnt; (void)count; (void)ids; (void)flags;
	log_call("real register\n");
	return -EPERM;
}

int llapi_hsm_copytool_unregister(struct ct **ct)
{
	(void)ct;
	log_call("real unregister\n");
	return -EINVAL;
}

int llapi_hsm_copytool_get_fd(struct ct *ct)
{
	(void)ct;
	log_call("real get_fd\n");
	return -EINVAL;
}

int llapi_hsm_copytool_recv(struct ct *ct, struct list **hal, int *size)
{
	(void)ct; (void)hal; (void)size;
	log_call("real recv\n");
	return -EINVAL;
}

int llapi_hsm_action_begin(struct hcp **phcp, const struct ct *ct, const struct item *item, int mdt, int flags, bool is_error)
{
	struct hcp *hcp;

	(void)mdt; (void)flags;
	log_call("begin cookie=%#lx fid=%#lx:%#x action=%u error=%d mnt=%s fds=%d\n", item->cookie, item->fid.seq, item->fid.oid,
	     item->action, is_error, ct->mnt, fcntl(ct->mnt_fd, F_GETFD) >= 0 && fcntl(ct->open_by_fid_fd, F_GETFD) >= 0);
	if (mock_result("PUPPET_BEGIN"))
		return mock_result("PUPPET_BEGIN");
	hcp = calloc(1, sizeof(*hcp));
	hcp->magic = 0x19880429;
	hcp->source_fd = hcp->data_fd = -1;
	hcp->ct = ct;
	hcp->copy.item = *item;
	if (item->action == 21)
		hcp->copy.item.dfid.oid += 1000;
	*phcp = hcp;
	return 0;
}

int llapi_hsm_action_progress(struct hcp *hcp, const struct extent *he, uint64_t total, int flags)
{
	(void)total; (void)flags;
	if (!hcp || !he)
		return -EINVAL;
	log_call("progress cookie=%#lx oid=%#x length=%lu\n", hcp->copy.item.cookie, hcp->copy.item.dfid.oid, he->length);
	return mock_result("PUPPET_PROGRESS");
}

int llapi_hsm_action_end(struct hcp **phcp, const struct extent *he, int flags, int errval)
{
	if (!phcp || !*phcp || !he || (*phcp)->magic != 0x19880429)
		return -EINVAL;
	log_call("end cookie=%#lx oid=%#x flags=%d errval=%d\n", (*phcp)->copy.item.cookie, (*phcp)->copy.item.fid.oid, flags,
	     errval);
	free(*phcp);
	*phcp = NULL;
	return mock_result("PUPPET_END");
}

/* Intercepts the ioctls that the preload library issues directly. */
int ioctl(int fd, unsigned long request, void *argument)
{
	(void)fd;
	if (request == 0x401866d8) {
		struct progress *p = argument;

		log_call("ioctl progress cookie=%#lx fid=%#lx:%#x length=%lu\n", p->cookie, p->fid.seq, p->fid.oid,
		     p->extent.length);
		if (!mock_result("PUPPET_PROGRESS"))
			return 0;
		errno = -mock_result("PUPPET_PROGRESS");
		return -1;
	}
	if (request == 0x400866d7) {
		struct copy *c = argument;

		log_call("ioctl end cookie=%#lx oid=%#x errval=%u\n", c->item.cookie, c->item.fid.oid, c->errval);
		return 0;
	}
	if (request == 0x802066d3) {
		/* Every file has the state of one that can be restored: exists, released and archived. */
		*(uint32_t *)argument = 0x0d;
		return 0;
	}
	errno = ENOTTY;
	return -1;
}
