// A preloaded library that stands in for any number of GPIO chips. lines.rs describes their files.

#include <errno.h>
#include <fcntl.h>
#include <linux/gpio.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

// The chip and the line of the current call.
static char port[64];
static unsigned line;

static int fail(int error) {
    errno = error;
    return -1;
}

static const char *line_file(const char *name) {
    static char path[128];
    snprintf(path, sizeof path, "/dev/%s/%u.%s", port, line, name);
    return path;
}

// Returns the first word of a line's file, which is empty if the file is missing.
static const char *get(const char *name) {
    static char word[32];
    FILE *file = fopen(line_file(name), "r");
    if (!file || fscanf(file, "%31s", word) != 1)
        word[0] = 0;
    if (file)
        fclose(file);
    return word;
}

static void set(const char *name, const char *text) {
    FILE *file = fopen(line_file(name), "w");
    fputs(text, file);
    fclose(file);
}

static bool is_inverted(void) {
    return strcmp(get("inverted"), "yes") == 0;
}

static int configure(const struct gpio_v2_line_config *config) {
    bool is_on = false, is_debounced = false;
    for (unsigned i = 0; i < config->num_attrs; i++) {
        const struct gpio_v2_line_attribute *attribute = &config->attrs[i].attr;
        is_debounced |= attribute->id == GPIO_V2_LINE_ATTR_ID_DEBOUNCE;
        is_on |= attribute->id == GPIO_V2_LINE_ATTR_ID_OUTPUT_VALUES && attribute->values & 1;
    }

    bool pulls_up = config->flags & GPIO_V2_LINE_FLAG_BIAS_PULL_UP;
    bool pulls_down = config->flags & GPIO_V2_LINE_FLAG_BIAS_PULL_DOWN;
    bool wants_edges = config->flags & GPIO_V2_LINE_FLAG_EDGE_RISING;
    if ((pulls_up || pulls_down || wants_edges || is_debounced) && *get("errno"))
        return fail(atoi(get("errno")));

    set("inverted", config->flags & GPIO_V2_LINE_FLAG_ACTIVE_LOW ? "yes" : "no");
    if (pulls_up || pulls_down)
        set("pull", pulls_up ? "up" : "down");
    if (config->flags & GPIO_V2_LINE_FLAG_OUTPUT)
        set("level", is_on != is_inverted() ? "1" : "0");
    return 0;
}

static int call_chip(const char *path, unsigned call, void *argument) {
    struct gpiochip_info chip = {0};
    FILE *file = fopen(path, "r");
    if (!file)
        return fail(ENODEV);
    fscanf(file, "%31s %63s %u", chip.label, port, &chip.lines);
    fclose(file);

    if (call == GPIO_GET_CHIPINFO_IOCTL) {
        strcpy(chip.name, strrchr(path, '/') + 1);
        *(struct gpiochip_info *)argument = chip;
        return 0;
    }
    if (access("/dev/old-kernel", F_OK) == 0)
        return fail(EINVAL);

    if (call == GPIO_V2_GET_LINEINFO_IOCTL) {
        struct gpio_v2_line_info *info = argument;
        line = info->offset;
        strcpy(info->name, get("name"));
        info->flags = *get("output") ? GPIO_V2_LINE_FLAG_OUTPUT : GPIO_V2_LINE_FLAG_INPUT;
        return 0;
    }

    struct gpio_v2_line_request *request = argument;
    line = request->offsets[0];
    if (configure(&request->config) < 0)
        return -1;
    mkfifo(line_file("events"), 0600);
    request->fd = open(line_file("events"), O_RDWR | O_CLOEXEC);
    return 0;
}

static int call_line(const char *path, unsigned call, void *argument) {
    sscanf(path, "/dev/%63[^/]/%u", port, &line);
    if (*get("unplugged"))
        return fail(ENODEV);

    struct gpio_v2_line_values *values = argument;
    switch (call) {
    case GPIO_V2_LINE_GET_VALUES_IOCTL: {
        bool is_high = atoi(get("level"));
        values->bits = is_high != is_inverted();
        return 0;
    }
    case GPIO_V2_LINE_SET_VALUES_IOCTL:
        set("level", (values->bits & 1) != is_inverted() ? "1" : "0");
        return 0;
    default:
        return configure(argument);
    }
}

int ioctl(int fd, unsigned long call, void *argument) {
    static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
    if (_IOC_TYPE(call) != _IOC_TYPE(GPIO_GET_CHIPINFO_IOCTL))
        return syscall(SYS_ioctl, fd, call, argument);

    char link[64], path[256] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) < 0)
        return -1;

    pthread_mutex_lock(&mutex);
    int result = (strstr(path, "gpiochip") ? call_chip : call_line)(path, call, argument);
    pthread_mutex_unlock(&mutex);
    return result;
}
