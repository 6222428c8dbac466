/* A preloaded library that stalls the threads of a Solder server at random, to expose races in
 * tests. tests/tools/with-lag compiles it, and runs a command with LD_PRELOAD set to it and
 * LAG_MS set to the longest stall. Every process of the test loads the library, but only `solder
 * serve` and `solder join` can lag. The functions at the end replace those of the C library, and
 * each call of them stalls with a chance of one in four. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

/* Declares `next`, the C library's version of a function. */
#define NEXT(name) \
    static __thread __typeof__(name) *next; \
    if (!next) next = dlsym(RTLD_NEXT, #name)

/* Zero in a process that does not lag. */
static uint32_t stall_max_us;

/* Only half of the servers lag, so that the others can form a quorum without them. */
__attribute__((constructor)) static void choose_process(int argc, char **argv) {
    const char *ms = getenv("LAG_MS");
    int is_server = argc > 1 && (!strcmp(argv[1], "serve") || !strcmp(argv[1], "join"));
    if (ms && is_server && !strcmp(program_invocation_short_name, "solder") && arc4random_uniform(2)) {
        stall_max_us = atoi(ms) * 1000;
    }
}

/* A thread stalls for at most a third of its time, so that tests with many requests still finish. */
static void maybe_stall(void) {
    static __thread int64_t allowed_at_us;
    if (!stall_max_us) return;
    int saved_errno = errno;
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    int64_t now_us = now.tv_sec * INT64_C(1000000) + now.tv_nsec / 1000;
    if (now_us >= allowed_at_us && arc4random_uniform(4) == 0) {
        uint32_t stall_us = arc4random_uniform(stall_max_us);
        allowed_at_us = now_us + 3 * (int64_t)stall_us;
        usleep(stall_us);
    }
    errno = saved_errno;
}

int fdatasync(int fd) {
    NEXT(fdatasync);
    maybe_stall();
    return next(fd);
}

ssize_t recv(int fd, void *buffer, size_t size, int flags) {
    NEXT(recv);
    maybe_stall();
    return next(fd, buffer, size, flags);
}

ssize_t write(int fd, const void *buffer, size_t size) {
    NEXT(write);
    maybe_stall();
    return next(fd, buffer, size);
}

/* Rust's threads wait for each other with syscall(SYS_futex, ...). */
long syscall(long number, ...) {
    NEXT(syscall);
    long args[6];
    va_list list;
    va_start(list, number);
    for (int i = 0; i < 6; i++) args[i] = va_arg(list, long);
    va_end(list);
    long result = next(number, args[0], args[1], args[2], args[3], args[4], args[5]);
    if (number == SYS_futex) maybe_stall();
    return result;
}
