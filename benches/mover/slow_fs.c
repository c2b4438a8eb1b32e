/* Usage: slow_fs STORE MOUNT_POINT
 *
 * A FUSE view of the directory STORE that delays every call by 1 ms, like a network file system. The kernel caches
 * names and attributes for one second. The root's xattrs `user.calls` and `user.syncs` have the counts so far. */
#define FUSE_USE_VERSION 35
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fuse.h>
#include <fuse_lowlevel.h>
#include <linux/fuse.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/xattr.h>
#include <unistd.h>

#define LATENCY_MICROSECONDS 1000
/* More than the number of concurrent calls, so that the delays overlap. */
#define THREADS 160

typedef struct fuse_file_info *Handle;

static atomic_ulong calls, syncs;
static _Thread_local int is_answering_init;

static const char *relative(const char *path)
{
	return path[1] ? path + 1 : ".";
}

/* Defines an operation that makes one system call. */
#define OPERATION(name, call, ...) \
	static int slow_##name(const char *path, ##__VA_ARGS__) \
	{ \
		long result = (call); \
		return result < 0 ? -errno : result; \
	}

static int keep_descriptor(int descriptor, Handle handle)
{
	handle->fh = descriptor;
	return descriptor < 0 ? -1 : 0;
}

static int list(const char *path, void *buffer, fuse_fill_dir_t fill)
{
	DIR *directory = opendir(path);

	if (!directory)
		return -1;
	for (struct dirent *entry; (entry = readdir(directory));)
		fill(buffer, entry->d_name, NULL, 0, 0);
	return closedir(directory);
}

static int read_link(const char *path, char *buffer, size_t size)
{
	memset(buffer, 0, size);
	return readlink(path, buffer, size - 1) < 0 ? -1 : 0;
}

OPERATION(mkdir, mkdir(relative(path), mode), mode_t mode)
OPERATION(rmdir, rmdir(relative(path)))
OPERATION(unlink, unlink(relative(path)))
OPERATION(symlink, symlink(path, relative(name)), const char *name)
OPERATION(readlink, read_link(relative(path), buffer, size), char *buffer, size_t size)
OPERATION(link, link(relative(path), relative(name)), const char *name)
OPERATION(rename, rename(relative(path), relative(name)), const char *name, unsigned flags)
OPERATION(readdir, list(relative(path), buffer, fill), void *buffer, fuse_fill_dir_t fill, off_t offset,
	  Handle handle, enum fuse_readdir_flags flags)
OPERATION(create, keep_descriptor(open(relative(path), handle->flags, mode), handle), mode_t mode, Handle handle)
OPERATION(open, keep_descriptor(open(relative(path), handle->flags), handle), Handle handle)
OPERATION(read, pread(handle->fh, data, size, offset), char *data, size_t size, off_t offset, Handle handle)
OPERATION(write, pwrite(handle->fh, data, size, offset), const char *data, size_t size, off_t offset, Handle handle)
/* The delay stands for the server's work, so the speed of this machine's disk does not count. */
OPERATION(fsync, 0, int data_only, Handle handle)
OPERATION(release, close(handle->fh), Handle handle)
OPERATION(getattr, handle ? fstat(handle->fh, status) : lstat(relative(path), status), struct stat *status,
	  Handle handle)
OPERATION(statfs, statvfs(".", status), struct statvfs *status)
OPERATION(truncate, truncate(relative(path), size), off_t size, Handle handle)
OPERATION(chmod, chmod(relative(path), mode), mode_t mode, Handle handle)
OPERATION(chown, lchown(relative(path), uid, gid), uid_t uid, gid_t gid, Handle handle)
OPERATION(utimens, utimensat(AT_FDCWD, relative(path), times, AT_SYMLINK_NOFOLLOW), const struct timespec times[2],
	  Handle handle)
OPERATION(setxattr, lsetxattr(relative(path), name, value, size, flags), const char *name, const char *value,
	  size_t size, int flags)
OPERATION(listxattr, llistxattr(relative(path), names, size), char *names, size_t size)

static int slow_getxattr(const char *path, const char *name, char *value, size_t size)
{
	if (strcmp(name, "user.calls") == 0)
		return snprintf(value, size, "%lu", calls);
	if (strcmp(name, "user.syncs") == 0)
		return snprintf(value, size, "%lu", syncs);

	ssize_t length = lgetxattr(relative(path), name, value, size);
	return length < 0 ? -errno : length;
}

static void *slow_init(struct fuse_conn_info *connection, struct fuse_config *config)
{
	config->use_ino = 1;
	config->hard_remove = 1;
	/* libfuse enables this, but it costs a call for the attributes before every read. */
	connection->want &= ~FUSE_CAP_AUTO_INVAL_DATA;
	return NULL;
}

/* An NFS client looks up the names in one directory in parallel. FUSE does that only if the reply to its first request
 * has a flag, which libfuse 3.14 never sets. This function replaces the one with which libfuse sends its replies. */
ssize_t writev(int descriptor, const struct iovec *parts, int count)
{
	if (is_answering_init && count == 2)
		((struct fuse_init_out *)parts[1].iov_base)->flags |= FUSE_PARALLEL_DIROPS;
	return syscall(SYS_writev, descriptor, parts, count);
}

/* Delays the kernel's requests, and not the operations above: libfuse makes several of those for one request. */
static void *serve(void *session)
{
	struct fuse_buf buffer = { 0 };

	while (fuse_session_receive_buf(session, &buffer) > 0) {
		uint32_t opcode = ((struct fuse_in_header *)buffer.mem)->opcode;

		is_answering_init = opcode == FUSE_INIT;
		switch (opcode) {
		/* A network file system handles these locally, or without making the caller wait. */
		case FUSE_BATCH_FORGET:
		case FUSE_FORGET:
		case FUSE_OPENDIR:
		case FUSE_RELEASE:
		case FUSE_RELEASEDIR:
			break;
		case FUSE_FSYNC:
		case FUSE_FSYNCDIR:
			syncs++;
			/* fall through */
		default:
			calls++;
			usleep(LATENCY_MICROSECONDS);
		}
		fuse_session_process_buf(session, &buffer);
	}
	exit(0);
}

int main(int argc, char **argv)
{
	static const struct fuse_operations operations = {
		.chmod = slow_chmod, .chown = slow_chown, .create = slow_create, .fsync = slow_fsync,
		.fsyncdir = slow_fsync, .getattr = slow_getattr, .getxattr = slow_getxattr, .init = slow_init,
		.link = slow_link, .listxattr = slow_listxattr, .mkdir = slow_mkdir, .open = slow_open,
		.read = slow_read, .readdir = slow_readdir, .readlink = slow_readlink, .release = slow_release,
		.rename = slow_rename, .rmdir = slow_rmdir, .setxattr = slow_setxattr, .statfs = slow_statfs,
		.symlink = slow_symlink, .truncate = slow_truncate, .unlink = slow_unlink, .utimens = slow_utimens,
		.write = slow_write,
	};
	/* `auto_unmount` removes the mount however this process ends. */
	char *options[] = { argv[0], "-o", "auto_unmount" };
	struct fuse_args arguments = FUSE_ARGS_INIT(3, options);
	struct fuse *fuse = fuse_new(&arguments, &operations, sizeof(operations), NULL);
	pthread_t thread;

	if (argc != 3 || !fuse || fuse_mount(fuse, argv[2]) != 0 || chdir(argv[1]) != 0)
		return 1;

	for (int count = 1; count < THREADS; count++)
		pthread_create(&thread, NULL, serve, fuse_get_session(fuse));
	serve(fuse_get_session(fuse));
}
