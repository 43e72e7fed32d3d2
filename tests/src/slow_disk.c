/* A volume that answers slowly, but many requests at once, and has no page cache.
 *
 * A read of an SST file waits, unless it continues the thread's last read of that file within the
 * read-ahead. A sync waits too. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

/* The file that the test shares with its servers. */
struct control {
    _Atomic uint64_t read_us;
    _Atomic uint64_t sync_us;
    _Atomic uint64_t reads;
};

enum { READ_AHEAD = 256 << 10, POLL_US = 10000, DESCRIPTORS = 1 << 16, STREAMS = 64 };
enum kind { UNKNOWN, TABLE, OTHER };

static struct control *control;
static _Atomic char kinds[DESCRIPTORS];
static _Thread_local struct stream {
    off_t next, end;
} streams[STREAMS];

__attribute__((constructor)) static void begin(void) {
    const char *path = getenv("NEOKV_TEST_SLOW_DISK");
    int file = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    if (file < 0) abort();
    control = mmap(NULL, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (control == MAP_FAILED) abort();
}

/* In steps, so that a test can end a wait that is in progress. */
static void wait_for(const _Atomic uint64_t *us) {
    for (uint64_t waited = 0, all; waited < (all = *us); waited += POLL_US) {
        usleep(all - waited < POLL_US ? all - waited : POLL_US);
    }
}

static int is_table(int descriptor) {
    if (descriptor < 0 || descriptor >= DESCRIPTORS) return 0;
    if (kinds[descriptor] == UNKNOWN) {
        char link[32], path[4096] = {0};
        snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
        int is_named = readlink(link, path, sizeof path - 1) > 0;
        kinds[descriptor] = is_named && strstr(path, ".sst") ? TABLE : OTHER;
    }
    return kinds[descriptor] == TABLE;
}

int close(int descriptor) {
    if (descriptor >= 0 && descriptor < DESCRIPTORS) kinds[descriptor] = UNKNOWN;
    return (int)syscall(SYS_close, descriptor);
}

ssize_t pread(int descriptor, void *buffer, size_t bytes, off_t offset) {
    if (control && is_table(descriptor)) {
        struct stream *stream = &streams[descriptor % STREAMS];
        if (offset != stream->next || offset >= stream->end) {
            stream->end = offset + READ_AHEAD;
            control->reads++;
            wait_for(&control->read_us);
        }
        stream->next = offset + (off_t)bytes;
    }
    return syscall(SYS_pread64, descriptor, buffer, bytes, offset);
}

ssize_t pread64(int descriptor, void *buffer, size_t bytes, off64_t offset) {
    return pread(descriptor, buffer, bytes, offset);
}

static int synchronize(long call, int descriptor) {
    if (control) wait_for(&control->sync_us);
    return (int)syscall(call, descriptor);
}

int fsync(int descriptor) { return synchronize(SYS_fsync, descriptor); }

int fdatasync(int descriptor) { return synchronize(SYS_fdatasync, descriptor); }
