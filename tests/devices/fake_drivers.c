// A preloaded library that stands in for two kernel drivers: a GPIO expander and a PCA9685.
// drivers.rs mounts its own directories over /dev and /sys, and controls the expander with files:
//
//   /dev/pressed     exists while the inputs are high
//   /dev/unplugged   exists while reads fail
//   /dev/interrupt   exists if the driver accepts requests for edges. It never reports an edge

#include <errno.h>
#include <linux/gpio.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static bool exists(const char *path) {
    return access(path, F_OK) == 0;
}

static int fail(int error) {
    errno = error;
    return -1;
}

// The expander.

static bool is_debounced;

static int request_line(struct gpio_v2_line_request *request) {
    is_debounced = false;
    for (unsigned i = 0; i < request->config.num_attrs; i++)
        is_debounced |= request->config.attrs[i].attr.id == GPIO_V2_LINE_ATTR_ID_DEBOUNCE;

    bool wants_edges = request->config.flags & GPIO_V2_LINE_FLAG_EDGE_RISING;
    if ((wants_edges || is_debounced) && !exists("/dev/interrupt"))
        return fail(ENXIO);

    request->fd = eventfd(0, 0);
    return 0;
}

static int read_line(struct gpio_v2_line_values *values) {
    if (exists("/dev/unplugged"))
        return fail(EIO);

    // The kernel updates the level of a debounced line only after an interrupt.
    values->bits = !is_debounced && exists("/dev/pressed");
    return 0;
}

int ioctl(int fd, unsigned long call, void *argument) {
    switch ((unsigned)call) {
    case GPIO_GET_CHIPINFO_IOCTL:
        *(struct gpiochip_info *)argument = (struct gpiochip_info){"gpiochip0", "mcp23017", 16};
        return 0;
    case GPIO_V2_GET_LINEINFO_IOCTL:
        ((struct gpio_v2_line_info *)argument)->flags = GPIO_V2_LINE_FLAG_INPUT;
        return 0;
    case GPIO_V2_GET_LINE_IOCTL:
        return request_line(argument);
    case GPIO_V2_LINE_GET_VALUES_IOCTL:
        return read_line(argument);
    default:
        return syscall(SYS_ioctl, fd, call, argument);
    }
}

// The PCA9685. A channel is exported if its directory exists, and starts enabled.

#define CHIP "/sys/class/pwm/pwmchip0/"
#define CHANNELS 16

static long chip_period = 5079040;
static struct channel {
    bool is_disabled;
    long period; // 0 until it is written.
} channels[CHANNELS];

static const char *channel_dir(int number) {
    static char dir[64];
    snprintf(dir, sizeof dir, CHIP "pwm%d", number);
    return dir;
}

static bool is_another_enabled(int number) {
    for (int other = 0; other < CHANNELS; other++)
        if (other != number && exists(channel_dir(other)) && !channels[other].is_disabled)
            return true;
    return false;
}

static int set_attribute(int number, const char *attribute, long value) {
    if (exists(CHIP "udev-is-busy"))
        return fail(EACCES);

    struct channel next = channels[number];
    if (strcmp(attribute, "enable") == 0)
        next.is_disabled = value == 0;
    if (strcmp(attribute, "period") == 0)
        next.period = value;

    if (!next.is_disabled && next.period != 0 && next.period != chip_period) {
        if (is_another_enabled(number))
            return fail(EBUSY);
        chip_period = next.period;
    }
    channels[number] = next;
    return 0;
}

ssize_t write(int fd, const void *bytes, size_t size) {
    char link[64], path[256] = "", text[24] = "", attribute[32];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) < 0)
        return fail(EBADF);
    memcpy(text, bytes, size < sizeof text ? size : sizeof text - 1);

    int number;
    if (strcmp(path, CHIP "export") == 0)
        mkdir(channel_dir(atoi(text)), 0755);
    if (sscanf(path, CHIP "pwm%d/%31s", &number, attribute) == 2 &&
        set_attribute(number, attribute, atol(text)) < 0)
        return -1;

    return syscall(SYS_write, fd, bytes, size);
}
