/* What a lone write costs without any work: the least that a server on this machine can take.
 *
 * A client sends requests of BYTES one after the other over TCP.  The server appends each to a
 * preallocated file, syncs it, and answers.  Prints microseconds per request, as medians of ROUNDS.
 *
 *     cc -O2 -o /tmp/floor scripts/bench/floor.c && /tmp/floor FILE [BYTES]
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { ROUNDS = 9, REQUESTS = 1000, ANSWER = 100, MOST = 65536, ROOM = 64 << 20 };

static double now(void) {
    struct timespec at;
    clock_gettime(CLOCK_MONOTONIC, &at);
    return at.tv_sec * 1e6 + at.tv_nsec / 1e3;
}

static void check(int failed, const char *what) {
    if (failed) {
        perror(what);
        exit(1);
    }
}

static void read_all(int from, char *into, size_t count) {
    for (size_t at = 0; at < count;) {
        ssize_t got = read(from, into + at, count - at);
        if (got <= 0) exit(got < 0);
        at += got;
    }
}

static void serve(int client, int file, size_t bytes, int syncs) {
    char request[MOST], answer[ANSWER] = {0};
    struct epoll_event event = {.events = EPOLLIN};
    int poll = epoll_create1(0);
    off_t at = 0;
    epoll_ctl(poll, EPOLL_CTL_ADD, client, &event);
    for (;;) {
        check(epoll_wait(poll, &event, 1, -1) < 0, "epoll_wait");
        read_all(client, request, bytes);
        if (syncs) {
            at = at + (off_t)bytes > ROOM ? 0 : at;
            check(pwrite(file, request, bytes, at) < 0, "pwrite");
            at += bytes;
            check(fdatasync(file), "fdatasync");
        }
        check(write(client, answer, ANSWER) < 0, "write");
    }
}

static int ascending(const void *one, const void *other) {
    double difference = *(const double *)one - *(const double *)other;
    return (difference > 0) - (difference < 0);
}

static double measure(const char *path, size_t bytes, int syncs) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t length = sizeof address;
    int listener = socket(AF_INET, SOCK_STREAM, 0), on = 1;
    int file = open(path, O_RDWR | O_CREAT | O_TRUNC, 0600);
    check(file < 0, path);
    check(posix_fallocate(file, 0, ROOM), "posix_fallocate");
    check(fsync(file), "fsync");
    check(bind(listener, (struct sockaddr *)&address, length) || listen(listener, 1), "listen");
    getsockname(listener, (struct sockaddr *)&address, &length);
    pid_t server = fork();
    if (server == 0) {
        int client = accept(listener, NULL, NULL);
        setsockopt(client, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
        serve(client, file, bytes, syncs);
    }
    int client = socket(AF_INET, SOCK_STREAM, 0);
    check(connect(client, (struct sockaddr *)&address, length), "connect");
    setsockopt(client, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    char request[MOST], answer[ANSWER];
    double took[ROUNDS];
    memset(request, 'v', sizeof request);
    for (int round = 0; round < ROUNDS; round++) {
        double began = now();
        for (int count = 0; count < REQUESTS; count++) {
            check(write(client, request, bytes) < 0, "write");
            read_all(client, answer, ANSWER);
        }
        took[round] = (now() - began) / REQUESTS;
    }
    close(client);
    waitpid(server, NULL, 0);
    close(listener);
    close(file);
    unlink(path);
    qsort(took, ROUNDS, sizeof *took, ascending);
    return took[ROUNDS / 2];
}

int main(int count, char **arguments) {
    size_t bytes = count > 2 ? strtoul(arguments[2], NULL, 10) : 4300;
    if (count < 2 || bytes == 0 || bytes > MOST) {
        fprintf(stderr, "usage: %s FILE [BYTES, up to %d]\n", arguments[0], MOST);
        return 2;
    }
    printf("%zu bytes: %.0f us, without the file %.0f us\n", bytes,
           measure(arguments[1], bytes, 1), measure(arguments[1], bytes, 0));
}
