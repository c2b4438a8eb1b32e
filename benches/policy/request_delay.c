/* A preloaded library that makes each call to the embedded Lustre take as long as its requests to an MDT would.
 *
 * A request takes $DELAY_MICROSECONDS. Like a client with default settings, the library allows 8 requests to each MDT
 * at a time, of which 7 may be changes, and one change to each directory. It caches nothing but a file's xattrs. It
 * applies to the files below $DELAYED_MOUNT. A file is on MDT N if its path has the component `mdt.N`. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define MDTS 8
#define DIRECTORY_LOCKS 4093
#define SEQUENCES 4096
/* In units of one request: a commit of the MDT's journal, and the MDT's work for each FID of `rmfid`. */
#define SYNC_COST 20
#define RMFID_COST 0.2

#define GETFILEINFO 0xc1406916
#define FID2PATH 0xc0086696
#define FID2MDTIDX 0xc01066f8
#define RMFID 0x801066f2
#define PATH2FID 0x800866ad
#define STATFS 0xc00866a4

enum slot { NO_SLOT, REQUEST_SLOT, CHANGE_SLOT };

static const char *mount;
static long delay_nanoseconds;
static sem_t request_slots[MDTS], change_slots[MDTS];
static pthread_mutex_t directory_locks[DIRECTORY_LOCKS];
static _Atomic unsigned char mdt_of_sequence[SEQUENCES];
/* The embedded Lustre's library makes further calls, which cost nothing. */
static _Thread_local int depth;
static _Thread_local char cached_xattrs[PATH_MAX];

__attribute__((constructor)) static void initialize(void)
{
	delay_nanoseconds = 1000 * atol(getenv("DELAY_MICROSECONDS"));
	for (int mdt = 0; mdt < MDTS; mdt++) {
		sem_init(&request_slots[mdt], 0, 8);
		sem_init(&change_slots[mdt], 0, 7);
	}
	prctl(PR_SET_TIMERSLACK, 1);
	mount = getenv("DELAYED_MOUNT");
}

static void request(int mdt, enum slot slot, double cost)
{
	long nanoseconds = delay_nanoseconds * cost;
	struct timespec time = { nanoseconds / 1000000000, nanoseconds % 1000000000 };

	while (slot == CHANGE_SLOT && sem_wait(&change_slots[mdt]))
		;
	while (slot != NO_SLOT && sem_wait(&request_slots[mdt]))
		;
	while (nanosleep(&time, &time))
		;
	if (slot != NO_SLOT)
		sem_post(&request_slots[mdt]);
	if (slot == CHANGE_SLOT)
		sem_post(&change_slots[mdt]);
}

static int mdt_of_fid(const void *fid)
{
	uint64_t sequence;

	memcpy(&sequence, fid, sizeof(sequence));
	return mdt_of_sequence[sequence % SEQUENCES];
}

/* Stores the whole path of `name` in `path`. Returns its MDT, or -1 if the call is not delayed. */
static int locate(int directory, const char *name, char path[PATH_MAX])
{
	const char *found;
	char link[32];
	int fd, used = 0;
	long length = 0;

	if (depth || !mount)
		return -1;
	if (sscanf(name, "/proc/self/fd/%d%n", &fd, &used) == 1) {
		directory = fd;
		name += used + (name[used] == '/');
	}
	if (name[0] != '/') {
		snprintf(link, sizeof(link), "/proc/self/fd/%d", directory);
		length = syscall(SYS_readlinkat, AT_FDCWD, link, path, PATH_MAX / 2);
	}
	if (length < 0)
		return -1;
	snprintf(path + length, PATH_MAX / 2, "%s%s", length && name[0] ? "/" : "", name);
	if (strncmp(path, mount, strlen(mount)))
		return -1;

	if ((found = strstr(path, "/.lustre/fid/"))) {
		uint64_t sequence = strtoull(found + 13 + (found[13] == '['), NULL, 16);

		return mdt_of_fid(&sequence);
	}
	found = strstr(path, "/mdt.");
	return found ? atoi(found + 5) % MDTS : 0;
}

/* MDT0000 looks up a name in `.lustre/fid`, and asks the file's MDT. */
static void look_up_fid(const char *name, const char *path, int mdt)
{
	if (mdt > 0 && strstr(name, "0x") && strstr(path, "/.lustre/fid/"))
		request(0, REQUEST_SLOT, 2);
}

static void delay(int directory, const char *name, enum slot slot, double cost)
{
	char path[PATH_MAX];
	int mdt = locate(directory, name, path);

	if (mdt >= 0) {
		look_up_fid(name, path, mdt);
		request(mdt, slot, cost);
	}
}

/* Linux holds the lock of the directory during the request. */
static void change_directory(int directory, const char *name)
{
	char path[PATH_MAX];
	int mdt = locate(directory, name, path);
	unsigned hash = 0;

	if (mdt < 0)
		return;
	for (const char *at = path, *end = strrchr(path, '/'); at < end; at++)
		hash = hash * 31 + *at;
	pthread_mutex_lock(&directory_locks[hash % DIRECTORY_LOCKS]);
	request(mdt, CHANGE_SLOT, 1);
	pthread_mutex_unlock(&directory_locks[hash % DIRECTORY_LOCKS]);
}

/* The first call needs a lookup and the request for all xattrs. */
static void read_xattr(int directory, const char *name)
{
	char path[PATH_MAX];

	if (locate(directory, name, path) >= 0 && strcmp(path, cached_xattrs)) {
		strcpy(cached_xattrs, path);
		delay(directory, name, REQUEST_SLOT, 2);
	}
}

/* Opening a file takes a second request to close it. */
static void open_file(int directory, const char *name, int flags)
{
	if (flags & O_PATH)
		delay(directory, name, REQUEST_SLOT, 1);
	else
		delay(directory, name, CHANGE_SLOT, 2);
}

static void send_ioctl(int fd, unsigned number, const char *argument)
{
	char path[PATH_MAX];
	uint32_t count;

	/* The client answers these itself. For STATFS, that holds for the many unused target numbers. */
	if (locate(fd, "", path) < 0 || number == PATH2FID || number == FID2MDTIDX || number == STATFS)
		return;
	if (number == GETFILEINFO) {
		delay(fd, argument, NO_SLOT, 1);
	} else if (number == RMFID) {
		memcpy(&count, argument, sizeof(count));
		request(mdt_of_fid(argument + 16), NO_SLOT, 1 + count * RMFID_COST);
	} else if (number == FID2PATH) {
		/* The start of each path is on MDT0000. */
		request(mdt_of_fid(argument), REQUEST_SLOT, 1);
		if (mdt_of_fid(argument))
			request(0, REQUEST_SLOT, 1);
	} else {
		delay(fd, "", CHANGE_SLOT, 1);
	}
}

/* No wrapped function has more than six arguments, and all are integers or pointers. */
#define WRAP(name, before) \
	long wrap_##name(long a, long b, long c, long d, long e, long f) __asm__(#name); \
	long wrap_##name(long a, long b, long c, long d, long e, long f) \
	{ \
		static long (*_Atomic next)(long, long, long, long, long, long); \
		long result; \
		if (!next) \
			next = dlsym(RTLD_NEXT, #name); \
		before; \
		depth++; \
		result = next(a, b, c, d, e, f); \
		depth--; \
		if (!strcmp(#name, "ioctl") && (unsigned)b == FID2MDTIDX && (int)result >= 0) \
			mdt_of_sequence[*(uint64_t *)c % SEQUENCES] = (int)result % MDTS; \
		return result; \
	}

WRAP(ioctl, send_ioctl(a, b, (char *)c))
WRAP(openat, open_file(a, (char *)b, c))
WRAP(openat64, open_file(a, (char *)b, c))
WRAP(open_by_handle_at, if (!depth) request(mdt_of_fid((char *)b + 8), REQUEST_SLOT, 1))
WRAP(fstatat64, delay(a, (char *)b, REQUEST_SLOT, 1))
WRAP(readlinkat, delay(a, (char *)b, REQUEST_SLOT, 2))
WRAP(getxattr, read_xattr(AT_FDCWD, (char *)a))
WRAP(lgetxattr, read_xattr(AT_FDCWD, (char *)a))
WRAP(fgetxattr, read_xattr(a, ""))
WRAP(listxattr, read_xattr(AT_FDCWD, (char *)a))
WRAP(llistxattr, read_xattr(AT_FDCWD, (char *)a))
WRAP(linkat, change_directory(c, (char *)d))
WRAP(symlinkat, change_directory(b, (char *)c))
WRAP(mkdirat, change_directory(a, (char *)b))
WRAP(unlinkat, change_directory(a, (char *)b))
WRAP(renameat, change_directory(c, (char *)d))
WRAP(fchmod, delay(a, "", CHANGE_SLOT, 1))
WRAP(fchown, delay(a, "", CHANGE_SLOT, 1))
WRAP(fsync, delay(a, "", REQUEST_SLOT, SYNC_COST))
