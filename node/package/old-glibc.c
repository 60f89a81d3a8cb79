// Lets a program that is built with a newer glibc start with 2.34. `.ci/common` links this file, and `.ci/check-glibc`
// names the functions that are missing here.
//
// A node cannot be linked statically instead, because the drivers of HSMs are dynamic libraries.
//
// It includes neither stdlib.h nor stdio.h, because they could rename the calls below.

#include <errno.h>
#include <stdarg.h>

#define HIDDEN __attribute__((visibility("hidden")))

// 2.39: Rust's library refers to these, but calls them only for a child with a pidfd, which keymesh never requests.
HIDDEN int pidfd_spawnp(void) { return ENOSYS; }
HIDDEN int pidfd_getpid(void) {
    errno = ENOSYS;
    return -1;
}

// 2.38: the headers select variants that also read binary numbers, such as `0b101`.
#define PARSER(type, name) \
    type name(const char *, char **, int); \
    HIDDEN type __isoc23_##name(const char *text, char **end, int base) { return name(text, end, base); }
PARSER(long, strtol)
PARSER(unsigned long, strtoul)
PARSER(long long, strtoll)
PARSER(unsigned long long, strtoull)

int __isoc99_vsscanf(const char *, const char *, va_list);
HIDDEN int __isoc23_sscanf(const char *text, const char *format, ...) {
    va_list places;
    va_start(places, format);
    int count = __isoc99_vsscanf(text, format, places);
    va_end(places);
    return count;
}
