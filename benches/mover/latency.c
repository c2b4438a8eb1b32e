/* A preloaded library that delays reads, writes and syncs of the files below $SLOW_DIRECTORY by 2 ms. Each
 * started MiB counts as one operation, so a larger buffer gains nothing. */
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static void delay(int fd, size_t bytes)
{
	const char *directory = getenv("SLOW_DIRECTORY");
	char link[32], path[4096] = "";

	snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
	if (readlink(link, path, sizeof(path) - 1) > 0 && strncmp(path, directory, strlen(directory)) == 0)
		usleep(2000 * ((bytes + 0xfffff) >> 20));
}

#define TRANSFER(name, buffer_type, number) \
	ssize_t name(int fd, buffer_type buffer, size_t bytes, off_t offset) \
	{ \
		delay(fd, bytes); \
		return syscall(number, fd, buffer, bytes, offset); \
	}
#define SYNC(name) \
	int name(int fd) \
	{ \
		delay(fd, 1); \
		return syscall(SYS_##name, fd); \
	}

TRANSFER(pread, void *, SYS_pread64)
TRANSFER(pread64, void *, SYS_pread64)
TRANSFER(pwrite, const void *, SYS_pwrite64)
TRANSFER(pwrite64, const void *, SYS_pwrite64)
SYNC(fsync)
SYNC(fdatasync)
