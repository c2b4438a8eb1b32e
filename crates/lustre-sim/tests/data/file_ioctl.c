/* Makes one per-file call of Lustre and prints the result. Needs no Lustre headers. See file_calls.sh. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <unistd.h>

struct fid { uint64_t seq; uint32_t oid, ver; } __attribute__((packed));

/* Ends the program with the error's text if a call has failed. */
static int checked(int result, const char *call)
{
	if (result < 0) {
		printf("%s: %s\n", call, strerror(errno));
		exit(0);
	}
	return result;
}

static struct fid parse_fid(const char *text)
{
	unsigned long long seq;
	unsigned int oid, ver;

	if (sscanf(text, "[%llx:%x:%x]", &seq, &oid, &ver) != 3)
		exit(2);
	return (struct fid){ seq, oid, ver };
}

static uint64_t number(const char *text)
{
	return strtoull(text, NULL, 0);
}

/* Arguments: CALL PATH [ARGUMENT...]. WRITE=1 in the environment opens PATH for writing. */
int main(int argc, char **argv)
{
	if (argc < 3)
		return 2;
	const char *call = argv[1];
	int mode = getenv("WRITE") ? O_WRONLY : O_RDONLY;
	if (!strcmp(call, "import"))
		mode = O_WRONLY | O_CREAT | O_EXCL;
	/* O_NOCTTY | O_ASYNC is O_LOV_DELAY_CREATE. */
	int fd = checked(open(argv[2], mode | O_NONBLOCK | O_NOCTTY | O_ASYNC, 0644), "open");

	if (!strcmp(call, "open")) {
		puts("ok");
	} else if (!strcmp(call, "state")) {
		uint32_t state[8] = { 0 };
		checked(ioctl(fd, 0x802066d3, state), "ioctl");
		printf("flags=%#x archive=%u in_progress=%u,%u\n", state[0], state[1], state[2], state[3]);
	} else if (!strcmp(call, "action")) {
		struct { uint32_t state, action; uint64_t offset, length; } action = { 0 };
		checked(ioctl(fd, 0x801866dc, &action), "ioctl");
		printf("state=%u action=%u offset=%llu length=%lld\n", action.state, action.action,
		       (unsigned long long)action.offset, (long long)action.length);
	} else if (!strcmp(call, "set") && argc == 6) { /* SET CLEAR ARCHIVE */
		uint32_t archive = number(argv[5]);
		struct { uint32_t valid, archive; uint64_t set, clear; } change =
			{ archive ? 7 : 3, archive, number(argv[3]), number(argv[4]) };
		checked(ioctl(fd, 0x401866d4, &change), "ioctl");
		puts("ok");
	} else if (!strcmp(call, "request") && argc == 6) { /* ACTION ARCHIVE FID */
		struct {
			uint32_t action, archive;
			uint64_t flags;
			uint32_t count, data_length;
			struct fid fid;
			uint64_t offset, length;
		} request = { number(argv[3]), number(argv[4]), 0, 1, 0, parse_fid(argv[5]), 0, UINT64_MAX };
		checked(ioctl(fd, 0x401866d9, &request), "ioctl");
		puts("ok");
	} else if (!strcmp(call, "fid")) {
		struct fid fid;
		checked(ioctl(fd, 0x800866ad, &fid), "ioctl");
		printf("[%#llx:%#x:0x%x]\n", (unsigned long long)fid.seq, fid.oid, fid.ver);
	} else if (!strcmp(call, "path") && argc == 4) { /* FID */
		struct { struct fid fid; uint64_t record; uint32_t link, length; char path[4096]; } query =
			{ parse_fid(argv[3]), UINT64_MAX, 0, 4096, "" };
		checked(ioctl(fd, 0xc0086696, &query), "ioctl");
		printf("\"%s\"\n", query.path);
	} else if (!strcmp(call, "mdt") && argc == 4) { /* FID */
		struct fid fid = parse_fid(argv[3]);
		checked(ioctl(fd, 0xc01066f8, &fid), "ioctl");
		puts("ok");
	} else if (!strcmp(call, "version")) {
		uint64_t version[2] = { 0, 1 /* LL_DV_RD_FLUSH */ };
		checked(ioctl(fd, 0x801066da, version), "ioctl");
		puts(version[0] ? "not zero" : "zero");
	} else if (!strcmp(call, "import") && argc == 4) { /* ARCHIVE */
		struct { uint64_t size, atime, mtime; uint32_t atime_ns, mtime_ns, uid, gid, mode, archive; } import =
			{ 5, 1000, 1000, 0, 0, geteuid(), getegid(), S_IFREG | 0644, number(argv[3]) };
		checked(ioctl(fd, 0xc03066f5, &import), "ioctl");
		puts("ok");
	} else {
		return 2;
	}
	return 0;
}
