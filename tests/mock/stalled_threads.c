// A preloaded library that plays the scheduler: each of $STALL_THREADS sleeps for $STALL_MILLIS whenever it has
// released a write lock of librdkafka, as the leader lookup of an offset query does.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <poll.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>

typedef int lock_function(pthread_rwlock_t *);

// The outermost write lock that this thread holds.
static _Thread_local pthread_rwlock_t *held;

static int call_libc(const char *name, pthread_rwlock_t *lock) {
    lock_function *function = (lock_function *)dlsym(RTLD_NEXT, name);
    return function(lock);
}

int pthread_rwlock_wrlock(pthread_rwlock_t *lock) {
    if (held == NULL) {
        held = lock;
    }
    return call_libc(__func__, lock);
}

int pthread_rwlock_unlock(pthread_rwlock_t *lock) {
    int error = call_libc(__func__, lock);
    if (lock == held) {
        held = NULL;
        char thread[16] = "";
        prctl(PR_GET_NAME, thread);
        if (strncmp(thread, "keyway-", 7) == 0 && strstr(getenv("STALL_THREADS"), thread) != NULL) {
            poll(NULL, 0, atoi(getenv("STALL_MILLIS")));
        }
    }
    return error;
}
