/*
 * Reports the live heap of a program that uses glibc's allocator: a library for LD_PRELOAD (Linux, glibc 2.33 or later).
 *
 * WINDLASS_SHIM_HEAP names a Unix socket. Each connection to it receives the number of allocated bytes, in decimal. Unlike
 * the resident memory, that number excludes freed memory. The thread sleeps between connections.
 */
#define _GNU_SOURCE
#include <malloc.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

static int listener;

static void *serve(void *unused) {
    for (int client; (client = accept4(listener, NULL, NULL, SOCK_CLOEXEC)) >= 0; close(client)) {
        struct mallinfo2 heap = mallinfo2();
        dprintf(client, "%zu", heap.uordblks + heap.hblkhd);
    }
    return unused;
}

__attribute__((constructor)) static void start(void) {
    const char *path = getenv("WINDLASS_SHIM_HEAP");
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    pthread_t thread;
    if (!path || strlen(path) >= sizeof address.sun_path) return;
    strcpy(address.sun_path, path);
    /* A wrapper such as chrt has bound the socket before it executed the program. */
    unlink(path);
    listener = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (bind(listener, (struct sockaddr *)&address, sizeof address) == 0 && listen(listener, 1) == 0) {
        pthread_create(&thread, NULL, serve, NULL);
    }
}
