// Preloaded into an instance: its disk hangs, takes a second for each sync, or is full, while its working directory has
// a file called `hangs`, `slow` or `full`.

#include <errno.h>
#include <sys/syscall.h>
#include <unistd.h>

static void hang(void) {
    while (access("hangs", F_OK) == 0) usleep(10 * 1000);
    if (access("slow", F_OK) == 0) sleep(1);
}

int fsync(int fd) {
    hang();
    return syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
    hang();
    if (access("full", F_OK) == 0) return errno = ENOSPC, -1;
    return syscall(SYS_fdatasync, fd);
}
