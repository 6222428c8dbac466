/* board-init: process 1 of an emulated board (see board-vm).
 *
 * Started by the board's init script after the devices are up. For every control
 * port (/dev/ctl1, /dev/ctl2, ...) one child runs commands from the host; process 1
 * itself only reaps orphans and restarts a port's child that ended.
 *
 * Frames in both directions: type (1 byte), length (4 bytes, big endian), payload.
 *   host -> board  H nonce      stop what this port still runs, answer H nonce
 *                  X a\0b\0...  run a command        I data  its standard input
 *                  E            end of its input     K n     send it signal n
 *   board -> host  O data  R data   output, error output
 *                  D status         ended (4 bytes, big endian; 128+n: signal n)
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

/* tests/tools/board-vm runs the board in QEMU. A control port is a virtio serial port, which the
 * host sees as a Unix socket. Each port has its own process, so the variables below describe one
 * port and its current command. MAXFRAME is the largest payload that the host may send. */
#define MAXFRAME (1 << 20)
static int port;
static unsigned char *in; /* bytes read from the port, not yet handled */
static size_t in_len;
static pid_t child; /* the command, its input, output, error output */
static int cin = -1, cout_ = -1, cerr_ = -1;
static unsigned char *pend; /* input waiting for the command */
static size_t pend_len;
static int pend_eof;
static sigset_t quiet, awake; /* signals outside and inside of the wait */

static int lost; /* nobody reads this port; until the next H */

/* Writes all bytes to the port. If the host stays disconnected for about a second, sets `lost`
 * and discards them. */
static void put(const void *p, size_t n) {
    const char *c = p;
    int patience = 1000;
    while (n && !lost) {
        ssize_t w = write(port, c, n);
        if (w >= 0) {
            c += w;
            n -= (size_t)w;
            continue;
        }
        if (errno == EINTR) {
            continue;
        }
        if (errno != EAGAIN) {
            lost = 1;
            return;
        }
        struct pollfd f = {port, POLLOUT, 0};
        poll(&f, 1, 1000);
        /* The host's first data can arrive before its connection is reported, so wait briefly. */
        if (f.revents & POLLHUP) {
            if (patience-- == 0) {
                lost = 1;
            } else {
                usleep(1000);
            }
        }
    }
}

/* Sends one frame to the host. The payload must be at most 16384 bytes. */
static void frame(char type, const void *p, size_t n) {
    static unsigned char buf[5 + 16384];
    uint32_t len = htonl((uint32_t)n);
    buf[0] = (unsigned char)type;
    memcpy(buf + 1, &len, 4);
    memcpy(buf + 5, p, n);
    put(buf, n + 5);
}

/* Closes a descriptor if it is open, and marks it as closed. */
static void shut(int *fd) {
    if (*fd >= 0) {
        close(*fd);
    }
    *fd = -1;
}

/* Sends one read of the command's output as a frame of this type, and closes the pipe at its
 * end. Returns the result of the read. */
static ssize_t forward(int *fd, char type) {
    char buf[16384];
    ssize_t n = read(*fd, buf, sizeof buf);
    if (n > 0) {
        frame(type, buf, (size_t)n);
    } else if (n == 0 || (errno != EAGAIN && errno != EINTR)) {
        shut(fd);
    }
    return n;
}
static void finish(int report) { /* the command has ended */
    int st, code;
    uint32_t v;
    if (waitpid(child, &st, 0) < 0) {
        st = 255 << 8;
    }
    code = WIFSIGNALED(st) ? 128 + WTERMSIG(st) : WEXITSTATUS(st);
    /* what it wrote, but without waiting for background processes it left */
    while (cout_ >= 0 && forward(&cout_, 'O') > 0)
        ;
    while (cerr_ >= 0 && forward(&cerr_, 'R') > 0)
        ;
    shut(&cin);
    shut(&cout_);
    shut(&cerr_);
    child = 0;
    pend_len = 0;
    pend_eof = 0;
    v = htonl((uint32_t)code);
    if (report) {
        frame('D', &v, 4);
    }
}

/* Kills the current command and its process group, without reporting a status. */
static void stop(void) {
    if (child) {
        kill(-child, SIGKILL);
        kill(child, SIGKILL);
        finish(0);
    }
}

/* Starts the command of an X frame. `p` holds `n` bytes of arguments, each ended by a zero byte. */
static void run(char *p, size_t n) {
    static char *argv[4096];
    int a = 0;
    size_t i = 0;
    int pi[2], po[2], pe[2];
    stop();
    p[n - 1] = 0;
    while (i < n && a < 4095) {
        argv[a++] = p + i;
        i += strlen(p + i) + 1;
    }
    argv[a] = NULL;
    if (pipe2(pi, O_CLOEXEC) || pipe2(po, O_CLOEXEC) || pipe2(pe, O_CLOEXEC)) {
        return;
    }
    child = fork();
    if (child == 0) {
        setsid();
        dup2(pi[0], 0);
        dup2(po[1], 1);
        dup2(pe[1], 2);
        signal(SIGPIPE, SIG_DFL);
        signal(SIGTERM, SIG_DFL);
        sigprocmask(SIG_SETMASK, &awake, NULL);
        /* A failure is harmless. The empty `if` silences the warning about an unused result. */
        if (chdir("/root")) {
        }
        execvp(argv[0], argv);
        fprintf(stderr, "%s: %s\n", argv[0], strerror(errno));
        _exit(errno == ENOENT ? 127 : 126);
    }
    close(pi[0]);
    close(po[1]);
    close(pe[1]);
    cin = pi[1];
    cout_ = po[0];
    cerr_ = pe[0];
    fcntl(cin, F_SETFL, O_NONBLOCK);
    fcntl(cout_, F_SETFL, O_NONBLOCK);
    fcntl(cerr_, F_SETFL, O_NONBLOCK);
}
static int handle(void) { /* one frame from `in`; 0: incomplete */
    uint32_t len;
    char type;
    if (in_len < 5) {
        return 0;
    }
    memcpy(&len, in + 1, 4);
    len = ntohl(len);
    type = (char)in[0];
    if (len > MAXFRAME || !strchr("HXIEK", type)) {
        in_len = 0;
        return 0;
    }
    if (in_len < 5 + (size_t)len) {
        return 0;
    }
    unsigned char *p = in + 5;
    if (type == 'H') {
        lost = 0;
        stop();
        frame('H', p, len);
    } else if (type == 'X' && len) {
        run((char *)p, len);
    } else if (type == 'I' && child) {
        pend = realloc(pend, pend_len + len);
        memcpy(pend + pend_len, p, len);
        pend_len += len;
    } else if (type == 'E') {
        pend_eof = 1;
    } else if (type == 'K' && child && len) {
        kill(-child, p[0]);
    }
    in_len -= 5 + len;
    memmove(in, p + len, in_len);
    return 1;
}

/* A signal handler whose only purpose is to interrupt ppoll. */
static void nothing(int s) {
    (void)s;
}

/* Serves control port `n`, and never returns. SIGCHLD and SIGIO are blocked except during ppoll,
 * so that neither can arrive unnoticed just before it. */
static void serve(int n) {
    char name[32];
    snprintf(name, sizeof name, "/dev/ctl%d", n);
    port = open(name, O_RDWR | O_NONBLOCK | O_CLOEXEC);
    if (port < 0) {
        sleep(1);
        _exit(1);
    }
    in = malloc(2 * MAXFRAME);
    struct sigaction sa = {.sa_handler = nothing};
    sigaction(SIGCHLD, &sa, NULL);
    sigaction(SIGIO, &sa, NULL);
    signal(SIGPIPE, SIG_IGN);
    signal(SIGTERM, SIG_IGN);
    sigemptyset(&awake);
    sigemptyset(&quiet);
    sigaddset(&quiet, SIGCHLD);
    sigaddset(&quiet, SIGIO);
    sigprocmask(SIG_SETMASK, &quiet, NULL);
    /* SIGIO reports that the host connected or disconnected. */
    fcntl(port, F_SETOWN, getpid());
    fcntl(port, F_SETFL, O_RDWR | O_NONBLOCK | O_ASYNC);
    /* Set when the host has disconnected. The port would then report POLLHUP constantly, so the
     * next ppoll leaves it out, and waits for a signal or for five seconds. */
    int gone = 0;
    for (;;) {
        siginfo_t si = {0};
        if (child && waitid(P_PID, (id_t)child, &si, WEXITED | WNOHANG | WNOWAIT) == 0 && si.si_pid) {
            finish(1);
        }
        if (pend_eof && !pend_len) {
            shut(&cin);
        }
        struct pollfd f[4] = {{gone ? -1 : port, (short)(pend_len < MAXFRAME ? POLLIN : 0), 0},
                              {cout_, POLLIN, 0},
                              {cerr_, POLLIN, 0},
                              {pend_len ? cin : -1, POLLOUT, 0}};
        struct timespec t = {5, 0};
        int ready = ppoll(f, 4, gone ? &t : NULL, &awake);
        gone = 0;
        if (ready < 0) {
            continue;
        }
        if (f[0].revents & POLLIN) {
            ssize_t r = read(port, in + in_len, 2 * MAXFRAME - in_len);
            if (r > 0) {
                in_len += (size_t)r;
                while (handle())
                    ;
            }
        }
        if (f[0].revents & POLLHUP) {
            stop();
            in_len = 0;
            gone = 1;
        }
        if (f[1].revents) {
            forward(&cout_, 'O');
        }
        if (f[2].revents) {
            forward(&cerr_, 'R');
        }
        if (f[3].revents) {
            ssize_t w = write(cin, pend, pend_len);
            if (w > 0) {
                pend_len -= (size_t)w;
                memmove(pend, pend + w, pend_len);
            } else if (errno != EAGAIN && errno != EINTR) {
                pend_len = 0;
                shut(&cin);
            }
        }
    }
}

/* The argument is the number of control ports. */
int main(int argc, char **argv) {
    int n = argc > 1 ? atoi(argv[1]) : 4;
    pid_t pids[16];
    if (n > 16) {
        n = 16;
    }
    for (int i = 0; i < n; i++) {
        if ((pids[i] = fork()) == 0) {
            serve(i + 1);
        }
    }
    for (;;) {
        pid_t p = wait(NULL);
        if (p < 0) {
            sleep(1);
            continue;
        }
        for (int i = 0; i < n; i++) {
            if (p == pids[i] && (pids[i] = fork()) == 0) {
                serve(i + 1);
            }
        }
    }
}
