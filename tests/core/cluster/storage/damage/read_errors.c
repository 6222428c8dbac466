/* Makes reads of the database fail with EIO: one read after the file DIR/fail-once is created, and
 * all reads while DIR/fail exists. */

#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_database(int fd) {
    char link[40], path[4096] = "";
    sprintf(link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && strstr(path, "data.mdb");
}

ssize_t pread64(int fd, void *buffer, size_t size, off64_t offset) {
    if (is_database(fd) && (unlink(DIR "/fail-once") == 0 || access(DIR "/fail", F_OK) == 0)) {
        errno = EIO;
        return -1;
    }
    return syscall(SYS_pread64, fd, buffer, size, offset);
}
