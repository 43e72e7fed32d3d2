/* The wall clock and the disk of one process, as a test has set them in a file.
 *
 * The wall clock is offset; monotonic time is not. A sync can be delayed, and records how much of
 * its file it has made durable, so that the test can discard the rest. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

/* The start of the file. The synced length of each inode follows, eight bytes each. */
struct settings {
    int64_t ahead_ms;
    int64_t sync_delay_ms;
};

enum { POLL_MS = 10 };

static const volatile struct settings *settings;
static int control = -1;
/* The C library's, which needs no system call. Allocators ask for the time before it is known. */
static int (*real_clock)(clockid_t, struct timespec *);
static pthread_mutex_t lengths = PTHREAD_MUTEX_INITIALIZER;

__attribute__((constructor)) static void begin(void) {
    real_clock = dlsym(RTLD_NEXT, "clock_gettime");
    const char *path = getenv("NEOKV_TEST_MACHINE");
    control = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    if (control < 0) return;
    void *map = mmap(NULL, sizeof *settings, PROT_READ, MAP_SHARED, control, 0);
    if (map != MAP_FAILED) settings = map;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result =
        real_clock ? real_clock(clock, time) : (int)syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && clock == CLOCK_REALTIME && settings) {
        int64_t ahead_ms = settings->ahead_ms;
        int64_t ns = time->tv_nsec + ahead_ms % 1000 * 1000000;
        time->tv_sec += ahead_ms / 1000 + (ns >= 1000000000) - (ns < 0);
        time->tv_nsec = ns + (ns < 0) * 1000000000 - (ns >= 1000000000) * 1000000000;
    }
    return result;
}

/* Two syncs of one file can finish in either order, so the length only grows. */
static void record(const struct stat *file) {
    off_t at = sizeof *settings + file->st_ino * sizeof(int64_t);
    int64_t length = file->st_size, known = 0;
    pthread_mutex_lock(&lengths);
    if (pread(control, &known, sizeof known, at) < 0) abort();
    if (length > known && pwrite(control, &length, sizeof length, at) < 0) abort();
    pthread_mutex_unlock(&lengths);
}

static int synchronize(long call, int descriptor) {
    struct stat file;
    /* What is written while the sync is in progress is not covered by it. */
    if (!settings || fstat(descriptor, &file) != 0) return (int)syscall(call, descriptor);
    for (int64_t waited = 0; waited < settings->sync_delay_ms; waited += POLL_MS) {
        usleep(POLL_MS * 1000);
    }
    int result = (int)syscall(call, descriptor);
    if (result == 0 && S_ISREG(file.st_mode)) record(&file);
    return result;
}

int fsync(int descriptor) { return synchronize(SYS_fsync, descriptor); }

int fdatasync(int descriptor) { return synchronize(SYS_fdatasync, descriptor); }
