// Preloaded into an instance: its disk hangs while there is a file `hangs` in its working directory, and is full while there is one called `full`.

#include <errno.h>
#include <sys/syscall.h>
#include <unistd.h>

static void hang(void) {
    while (access("hangs", F_OK) == 0) usleep(10 * 1000);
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
