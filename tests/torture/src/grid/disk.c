// Preloaded into an instance: injects disk faults, and records how much of each file is synced. See disk.rs.

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

// As `Condition` in disk.rs.
enum { HEALTHY, FULL, WRITES_FAIL, SYNCS_FAIL, SLOW, VERY_SLOW, HANGS };

static const volatile char *condition = "";
static int journal = -1;

__attribute__((constructor)) static void attach(void) {
    const char *path = getenv("QUORATE_TORTURE_DISK");
    int folder = path ? open(path, O_RDONLY) : -1, control = openat(folder, "disk", O_RDONLY);
    condition = mmap(NULL, 1, PROT_READ, MAP_SHARED, control, 0);
    journal = openat(folder, "synced", O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
    if (condition == MAP_FAILED || journal < 0) abort();
    close(control);
    close(folder);
}

// Any regular file but standard output and error. A raw system call, since libfaketime changes libc's file times.
static int is_data(int fd, struct statx *file) {
    return fd > 2 && syscall(SYS_statx, fd, "", AT_EMPTY_PATH, STATX_TYPE | STATX_INO | STATX_SIZE | STATX_BTIME, file) == 0 && S_ISREG(file->stx_mode);
}

static int refuses(int fd) {
    struct statx file;
    char now = *condition;
    if ((now != FULL && now != WRITES_FAIL) || !is_data(fd, &file)) return 0;
    errno = now == FULL ? ENOSPC : EIO;
    return 1;
}

ssize_t write(int fd, const void *bytes, size_t length) {
    return refuses(fd) ? -1 : syscall(SYS_write, fd, bytes, length);
}

ssize_t pwrite64(int fd, const void *bytes, size_t length, off64_t at) {
    return refuses(fd) ? -1 : syscall(SYS_pwrite64, fd, bytes, length, at);
}

ssize_t pwrite(int fd, const void *bytes, size_t length, off_t at) { return pwrite64(fd, bytes, length, at); }

static int sync_by(long call, int fd) {
    struct statx file;
    if (!is_data(fd, &file)) return syscall(call, fd);
    while (*condition == HANGS) usleep(10 * 1000);
    if (*condition == SLOW) usleep(300 * 1000);
    if (*condition == VERY_SLOW) sleep(1);
    if (*condition == SYNCS_FAIL) return errno = EIO, -1;
    // The log has zeros ahead of where it is written.
    off_t written = lseek(fd, 0, SEEK_CUR);
    if (written > 0 && (uint64_t)written < file.stx_size) file.stx_size = written;
    if (syscall(call, fd) != 0) return -1;
    uint64_t born = file.stx_mask & STATX_BTIME ? file.stx_btime.tv_sec * 1000000000ull + file.stx_btime.tv_nsec : 0;
    // Four words divide a page, so a kill cannot tear a note.
    uint64_t note[4] = {file.stx_ino, born, file.stx_size};
    // Without the note a power cut would take what was promised.
    if (syscall(SYS_write, journal, note, sizeof note) != sizeof note) abort();
    return 0;
}

int fsync(int fd) { return sync_by(SYS_fsync, fd); }

int fdatasync(int fd) { return sync_by(SYS_fdatasync, fd); }
