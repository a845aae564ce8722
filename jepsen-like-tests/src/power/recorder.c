// Preloaded into a program: records everything that the program does to the files below one folder.
//
// RECORDED_DIR  the folder, as an absolute path without links
// RECORD        the file that events are appended to
// RECORD_MAX    ends the process, as a power cut would, after this many events; 0 is never
//
// An event is a head of five numbers (kind, inode, two more, the length of what follows) and its bytes; see recording.rs,
// which reads it. All is done under one lock, so that the order of the events is an order in which everything can have
// happened: a change is recorded after it was made, a sync where it begins and where it ends.
//
// The process must not end between a change and its event. So `exit` waits for the lock, and the lock includes `flock` of the
// record: a test takes that before it kills the process.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/fs.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))real(#name))

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static int record_fd = -1;
static char dir[PATH_MAX];
static size_t dir_len;
static uint64_t events_left;

static void *real(const char *name) {
  void *found = dlsym(RTLD_NEXT, name);
  if (!found) abort();
  return found;
}

__attribute__((constructor)) static void begin(void) {
  const char *folder = getenv("RECORDED_DIR"), *file = getenv("RECORD");
  if (!folder || !file) return;
  record_fd = REAL(open64)(file, O_CREAT | O_APPEND | O_WRONLY | O_CLOEXEC, 0600);
  if (record_fd < 0) { perror(file); abort(); }
  snprintf(dir, sizeof dir, "%s/", folder);
  dir_len = strlen(dir);
  const char *max = getenv("RECORD_MAX");
  events_left = max ? strtoull(max, NULL, 10) : 0;
}

static void lock(void) {
  pthread_mutex_lock(&mutex);
  while (flock(record_fd, LOCK_EX) != 0)
    if (errno != EINTR) { perror("locking the record"); abort(); }
}

static void unlock(void) {
  flock(record_fd, LOCK_UN);
  pthread_mutex_unlock(&mutex);
}

// Other threads run until the process is gone.
__attribute__((destructor)) static void end(void) {
  if (record_fd >= 0) lock();
}

// What a path names below the folder; NULL when it lies elsewhere. Relative paths start from the working directory.
static const char *below(const char *path, char *room) {
  if (record_fd < 0 || !path) return NULL;
  if (path[0] != '/') {
    if (!getcwd(room, PATH_MAX)) return NULL;
    size_t used = strlen(room);
    if (used + strlen(path) + 2 > PATH_MAX) return NULL;
    room[used] = '/';
    strcpy(room + used + 1, path);
    path = room;
  }
  return strncmp(path, dir, dir_len) == 0 ? path + dir_len : NULL;
}

// Writes the path of an open file with a slash behind it. PATH has room for PATH_MAX bytes.
static int path_of(int fd, char *path) {
  char link[64];
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  ssize_t len = readlink(link, path, PATH_MAX - 2);
  if (len < 0) return -1;
  path[len] = '/';
  path[len + 1] = 0;
  return 0;
}

// The number of an open file or folder below the recorded one (or of that one), 0 for any other.
static uint64_t number_of(int fd) {
  if (record_fd < 0 || fd == record_fd) return 0;
  struct stat64 found;
  if (fstat64(fd, &found) != 0 || !(S_ISREG(found.st_mode) || S_ISDIR(found.st_mode))) return 0;
  char path[PATH_MAX];
  if (path_of(fd, path) < 0) return 0;
  return strncmp(path, dir, dir_len) == 0 ? found.st_ino : 0;
}

// Call it with the lock held.
static void record(char kind, uint64_t file, uint64_t a, uint64_t b, const void *bytes, uint64_t len) {
  uint64_t head[5] = {(uint64_t)kind, file, a, b, len};
  struct iovec parts[2] = {{head, sizeof head}, {(void *)bytes, len}};
  if (REAL(writev)(record_fd, parts, 2) != (ssize_t)(sizeof head + len)) { perror("the record"); abort(); }
  if (events_left && --events_left == 0) _exit(137);
}

static void record_names(char kind, uint64_t file, const char *from, const char *to) {
  char both[2 * PATH_MAX];
  int len = snprintf(both, sizeof both, "%s%c%s", from, 0, to);
  record(kind, file, 0, 0, both, len);
}

// ---- names

static int opened(int fd, int flags, const char *name, int was_there) {
  struct stat64 found;
  if (fd < 0 || fstat64(fd, &found) != 0 || !S_ISREG(found.st_mode)) return fd;
  if (!was_there) record_names('C', found.st_ino, name, "");
  else if (flags & O_TRUNC) record('T', found.st_ino, 0, 0, NULL, 0);
  return fd;
}

static int open_with(const char *function, const char *path, int flags, mode_t mode) {
  int (*open_it)(const char *, int, ...) = real(function);
  char room[PATH_MAX];
  const char *name = flags & (O_CREAT | O_TRUNC) ? below(path, room) : NULL;
  if (!name) return open_it(path, flags, mode);
  lock();
  struct stat64 found;
  int was_there = stat64(path, &found) == 0;
  int fd = opened(open_it(path, flags, mode), flags, name, was_there), error = errno;
  unlock();
  errno = error;
  return fd;
}

#define OPEN(name)                                                                                                     \
  int name(const char *path, int flags, ...) {                                                                         \
    va_list more;                                                                                                      \
    va_start(more, flags);                                                                                             \
    mode_t mode = flags & O_CREAT ? va_arg(more, mode_t) : 0;                                                          \
    va_end(more);                                                                                                      \
    return open_with(#name, path, flags, mode);                                                                        \
  }
OPEN(open)
OPEN(open64)

int rename(const char *from, const char *to) {
  char room[PATH_MAX], other_room[PATH_MAX];
  const char *old = below(from, room), *new = below(to, other_room);
  if (!old && !new) return REAL(rename)(from, to);
  if (!old || !new) { fprintf(stderr, "a file crosses the border of %s: %s, %s\n", dir, from, to); abort(); }
  lock();
  int result = REAL(rename)(from, to), error = errno;
  if (result == 0) record_names('R', 0, old, new);
  unlock();
  errno = error;
  return result;
}

static int change(char kind, const char *path, int (*make)(const char *)) {
  char room[PATH_MAX];
  const char *name = below(path, room);
  if (!name) return make(path);
  lock();
  int result = make(path), error = errno;
  if (result == 0) record_names(kind, 0, name, "");
  unlock();
  errno = error;
  return result;
}
int unlink(const char *path) { return change('U', path, REAL(unlink)); }
int rmdir(const char *path) { return change('U', path, REAL(rmdir)); }

// A whole folder is removed with names that are relative to an open folder.
int unlinkat(int folder, const char *name, int flags) {
  char path[2 * PATH_MAX] = "";
  if (name[0] != '/' && folder != AT_FDCWD && path_of(folder, path) < 0) return REAL(unlinkat)(folder, name, flags);
  strncat(path, name, PATH_MAX - 1);
  return flags & AT_REMOVEDIR ? rmdir(path) : unlink(path);
}

int mkdir(const char *path, mode_t mode) {
  char room[PATH_MAX];
  const char *name = below(path, room);
  if (!name) return REAL(mkdir)(path, mode);
  lock();
  int result = REAL(mkdir)(path, mode), error = errno;
  struct stat64 found;
  if (result == 0 && stat64(path, &found) == 0) record_names('D', found.st_ino, name, "");
  unlock();
  errno = error;
  return result;
}

// ---- content

// Whether the kernel syncs each write to this file before it returns.
static int is_synchronous(int fd) {
  int flags = 0;
  return ioctl(fd, FS_IOC_GETFLAGS, &flags) == 0 && flags & FS_SYNC_FL;
}

// AT is where the bytes went, or -1 for "where the file stands now", which is behind them.
static ssize_t wrote(uint64_t file, int fd, ssize_t len, off64_t at, const struct iovec *parts) {
  if (len <= 0) return len;
  int error = errno;
  if (at < 0) at = lseek64(fd, 0, SEEK_CUR) - len;
  off64_t first = at;
  for (ssize_t left = len; left > 0; parts++) {
    size_t part = parts->iov_len < (size_t)left ? parts->iov_len : (size_t)left;
    if (part) record('W', file, at, 0, parts->iov_base, part);
    at += part;
    left -= part;
  }
  // An event of its own, because the power may fail during the write.
  if (is_synchronous(fd)) record('Y', file, first, len, NULL, 0);
  errno = error;
  return len;
}

#define WRITE(call, fd, at, parts)                                                                                     \
  uint64_t file = number_of(fd);                                                                                       \
  if (!file) return call;                                                                                              \
  lock();                                                                                                              \
  ssize_t len = wrote(file, fd, call, at, parts);                                                                      \
  unlock();                                                                                                            \
  return len;

ssize_t write(int fd, const void *bytes, size_t size) {
  struct iovec part = {(void *)bytes, size};
  WRITE(REAL(write)(fd, bytes, size), fd, -1, &part)
}
ssize_t writev(int fd, const struct iovec *parts, int count) { WRITE(REAL(writev)(fd, parts, count), fd, -1, parts) }
ssize_t pwrite(int fd, const void *bytes, size_t size, off_t at) {
  struct iovec part = {(void *)bytes, size};
  WRITE(REAL(pwrite)(fd, bytes, size, at), fd, at, &part)
}
ssize_t pwrite64(int fd, const void *bytes, size_t size, off64_t at) {
  struct iovec part = {(void *)bytes, size};
  WRITE(REAL(pwrite64)(fd, bytes, size, at), fd, at, &part)
}

static int set_length(int fd, off64_t len, int (*set)(int, off64_t)) {
  uint64_t file = number_of(fd);
  if (!file) return set(fd, len);
  lock();
  int result = set(fd, len), error = errno;
  if (result == 0) record('T', file, len, 0, NULL, 0);
  unlock();
  errno = error;
  return result;
}
int ftruncate(int fd, off_t len) { return set_length(fd, len, REAL(ftruncate)); }
int ftruncate64(int fd, off64_t len) { return set_length(fd, len, REAL(ftruncate64)); }

// ---- syncs

static uint64_t syncs;

static int sync_by(int fd, int (*sync_it)(int)) {
  uint64_t file = number_of(fd);
  if (!file) return sync_it(fd);
  lock();
  uint64_t number = ++syncs;
  record('B', file, number, 0, NULL, 0);
  unlock();
  int result = sync_it(fd), error = errno;
  lock();
  if (result == 0) record('S', file, number, 0, NULL, 0);
  unlock();
  errno = error;
  return result;
}
int fsync(int fd) { return sync_by(fd, REAL(fsync)); }
int fdatasync(int fd) { return sync_by(fd, REAL(fdatasync)); }

// Waits for the bytes, and for nothing that is needed to find them again.
int sync_file_range(int fd, off64_t at, off64_t len, unsigned int flags) {
  int result = REAL(sync_file_range)(fd, at, len, flags);
  uint64_t file = result == 0 ? number_of(fd) : 0;
  if (file) {
    lock();
    record('F', file, at, len, NULL, 0);
    unlock();
  }
  return result;
}
