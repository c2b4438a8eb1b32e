/* Makes the daemon's calls on the root of a mount, one for each line of standard input, and prints the results.
 * Needs no Lustre headers. See copytool_calls.sh. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/wait.h>
#include <unistd.h>

#define RECEIVE_TIMEOUT_MS 20000

struct fid { uint64_t seq; uint32_t oid, ver; } __attribute__((packed));
/* struct hsm_action_item */
struct item { uint32_t length, action; struct fid fid, data_fid; uint64_t offset, size, cookie, gid; } __attribute__((packed));

static int root, pipe_ends[2] = { -1, -1 };
/* The request that `progress` and `end` refer to. */
static struct item current;

static void report(int result)
{
	puts(result < 0 ? strerror(errno) : "ok");
}

static void set_registration(int stop)
{
	int ends[2] = { -1, -1 };

	if (!stop && pipe2(ends, O_CLOEXEC) < 0)
		exit(1);
	/* struct lustre_kernelcomm: group KUC_GRP_HSM, flag LK_FLG_STOP or LK_FLG_DATANR. */
	uint32_t words[6] = { ends[1], -1, getpid(), 2, 0, stop ? 1 : 2 };
	int result = ioctl(root, 0x401866d5, words);
	report(result);
	if (!stop && result == 0)
		memcpy(pipe_ends, ends, sizeof(ends));
}

static void statfs_mdt(uint32_t index)
{
	char statfs[144], uuid[40];
	/* struct obd_ioctl_data in 64-bit words, followed by the type LL_STATFS_LMV and the index. */
	uint64_t data[74] = { [0] = 0x0001000400000000 | sizeof(data), [60] = sizeof(statfs), [61] = (uintptr_t)statfs,
			      [62] = sizeof(uuid), [63] = (uintptr_t)uuid, [64] = 4, [66] = 4, [72] = 1, [73] = index };
	report(ioctl(root, 0xc00866a4, data));
}

static void receive(void)
{
	static char message[65536];
	struct pollfd readable = { pipe_ends[0], POLLIN, 0 };

	if (poll(&readable, 1, RECEIVE_TIMEOUT_MS) != 1 || read(pipe_ends[0], message, sizeof(message)) <= 0) {
		puts("nothing");
		return;
	}
	/* After struct kuc_hdr and struct hsm_action_list comes the file system's name, padded to 8 bytes. */
	memcpy(&current, message + 40 + (strlen(message + 40) + 8) / 8 * 8, sizeof(current));
	printf("action=%u\n", current.action);
}

static void select_path(const char *path)
{
	int fd = openat(root, path, O_RDONLY | O_NONBLOCK);

	report(ioctl(fd, 0x800866ad, &current.fid));
	close(fd);
	current.data_fid = current.fid;
	current.action = 20; /* HSMA_ARCHIVE */
	current.cookie = 1;
}

/* Not system(): /bin/sh may drop the functions that bash has exported. */
static void run(const char *command)
{
	if (fork() == 0) {
		dup2(open("/dev/null", O_RDONLY), 0);
		execlp("bash", "bash", "-c", command, (char *)NULL);
		_exit(127);
	}
	wait(NULL);
}

/* Argument: MOUNT. */
int main(int argc, char **argv)
{
	char line[1024], path[1024];
	unsigned int number;

	if (argc != 2 || (root = open(argv[1], O_RDONLY | O_DIRECTORY | O_CLOEXEC)) < 0)
		return 2;
	setvbuf(stdout, NULL, _IONBF, 0);
	while (fgets(line, sizeof(line), stdin)) {
		line[strcspn(line, "\n")] = 0;
		printf(line[0] == '#' ? "%s\n" : "%s: ", line);
		if (line[0] == '#') {
			continue;
		} else if (sscanf(line, "run %1023[^\n]", path) == 1) {
			run(path);
		} else if (!strcmp(line, "device")) {
			char name[128] = "";
			ioctl(root, 0x80806683, name);
			puts(strstr(name, "-clilmv-") ? "FSNAME-clilmv-INSTANCE" : name);
		} else if (!strcmp(line, "count")) {
			uint32_t count[2] = { 1 };
			ioctl(root, 0x800866a8, count);
			printf("%u\n", count[0]);
		} else if (sscanf(line, "statfs %u", &number) == 1) {
			statfs_mdt(number);
		} else if (!strcmp(line, "register") || !strcmp(line, "unregister")) {
			set_registration(line[0] == 'u');
		} else if (!strcmp(line, "receive")) {
			receive();
		} else if (sscanf(line, "select %1023s", path) == 1) {
			select_path(path);
		} else if (!strcmp(line, "restore")) {
			struct { uint32_t action, archive; uint64_t flags; uint32_t count, data; struct fid fid; uint64_t extent[2]; }
				request = { 11, 0, 0, 1, 0, current.fid, { 0, UINT64_MAX } };
			report(ioctl(root, 0x401866d9, &request));
		} else if (!strcmp(line, "progress")) {
			struct { struct fid fid; uint64_t cookie, rest[3]; } progress = { current.fid, current.cookie, { 0 } };
			report(ioctl(root, 0x401866d8, &progress));
		} else if (sscanf(line, "end %u", &number) == 1) {
			struct { uint64_t version; uint16_t flags, error; uint32_t padding; struct item item; } copy =
				{ 0, 1 /* HP_FLAG_COMPLETED */, number, 0, current };
			report(ioctl(root, 0x400866d7, &copy));
		} else {
			return 2;
		}
	}
	return 0;
}
