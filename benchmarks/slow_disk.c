/* Preloaded into a process, makes each of its disk syncs take DELAY_MS longer, as a network volume does. */

#define _GNU_SOURCE
#include <fcntl.h>
#include <poll.h>
#include <sys/syscall.h>
#include <unistd.h>

/* The seccomp filter of a module makes usleep fail at once, but allows poll. */
static void wait_for_disk(void) {
    poll(0, 0, DELAY_MS);
}

static long sync_slowly(long call, int file) {
    wait_for_disk();
    return syscall(call, file);
}

int fsync(int file) {
    return sync_slowly(SYS_fsync, file);
}

int fdatasync(int file) {
    return sync_slowly(SYS_fdatasync, file);
}

/* Modules open their audit trails with O_DSYNC, which makes each write a sync. */
ssize_t pwrite64(int file, const void *content, size_t size, off64_t offset) {
    if (fcntl(file, F_GETFL) & O_DSYNC) {
        wait_for_disk();
    }
    return syscall(SYS_pwrite64, file, content, size, offset);
}
