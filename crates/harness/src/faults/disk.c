// Preloaded into a node: makes its disk or its clock faulty while a file exists.
//
// FAULTY_NODE is the folder of the node. Files below FAULTY_NODE/data are affected.
//   FAULTY_NODE/slow  each sync takes as many more milliseconds as this file has bytes
//   FAULTY_NODE/full  each write fails with ENOSPC
//   FAULTY_NODE/hung  no sync returns
//   FAULTY_NODE/low   the file system reports 400 MiB of 100 GiB as free
//   FAULTY_NODE/ahead, FAULTY_NODE/behind  the wall clock is wrong by 30 days
// If FAULTY_NODE/NAME.count exists, it gets a byte for each call that the file NAME has affected.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static void count(const char *node, const char *name) {
  char path[PATH_MAX];
  snprintf(path, sizeof path, "%s/%s.count", node, name);
  int fd = open(path, O_WRONLY | O_APPEND | O_CLOEXEC);
  if (fd < 0) return;
  syscall(SYS_write, fd, "", 1);
  close(fd);
}

// Whether the file with this name exists.
static int has(const char *name) {
  const char *node = getenv("FAULTY_NODE");
  char path[PATH_MAX];
  if (!node) return 0;
  snprintf(path, sizeof path, "%s/%s", node, name);
  if (access(path, F_OK) != 0) return 0;
  count(node, name);
  return 1;
}

// The length of the file with this name, or -1 if there is none or `fd` is no file of the data directory.
static long fault(const char *name, int fd) {
  const char *node = getenv("FAULTY_NODE");
  char path[PATH_MAX], link[64];
  struct stat found;
  if (!node) return -1;
  snprintf(path, sizeof path, "%s/%s", node, name);
  if (stat(path, &found) != 0) return -1;
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  ssize_t len = readlink(link, path, sizeof path - 1);
  if (len < 0) return -1;
  path[len] = 0;
  size_t head = strlen(node);
  if (strncmp(path, node, head) != 0 || strncmp(path + head, "/data/", 6) != 0) return -1;
  count(node, name);
  return found.st_size;
}

#define REAL(name) \
  static __typeof__(name) *real; \
  if (!real) real = (__typeof__(name) *)dlsym(RTLD_NEXT, #name)

ssize_t pwrite64(int fd, const void *bytes, size_t size, off64_t at) {
  REAL(pwrite64);
  if (fault("full", fd) < 0) return real(fd, bytes, size, at);
  errno = ENOSPC;
  return -1;
}

ssize_t write(int fd, const void *bytes, size_t size) {
  REAL(write);
  if (fault("full", fd) < 0) return real(fd, bytes, size);
  errno = ENOSPC;
  return -1;
}

int fdatasync(int fd) {
  REAL(fdatasync);
  long ms = fault("slow", fd);
  if (ms > 0) usleep(ms * 1000);
  while (fault("hung", fd) >= 0) usleep(100000);
  return real(fd);
}

int fsync(int fd) {
  REAL(fsync);
  long ms = fault("slow", fd);
  if (ms > 0) usleep(ms * 1000);
  while (fault("hung", fd) >= 0) usleep(100000);
  return real(fd);
}

int statvfs(const char *path, struct statvfs *found) {
  REAL(statvfs);
  int result = real(path, found);
  if (result == 0 && has("low")) {
    found->f_blocks = (100UL << 30) / found->f_frsize;
    found->f_bavail = (400UL << 20) / found->f_frsize;
  }
  return result;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  REAL(clock_gettime);
  int result = real(clock, time);
  if (clock == CLOCK_REALTIME) time->tv_sec += (has("ahead") - has("behind")) * 30 * 86400;
  return result;
}
