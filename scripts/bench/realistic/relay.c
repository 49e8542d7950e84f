// Relays TCP connections between ports of loopback, and delays their bytes in both directions.
//
//     relay MICROSECONDS FROM:TO [FROM:TO ...]
//
// This gives the members of a benchmark a round trip without root or netem. It is written in C
// because it shares the cores with the members, and needs timers finer than a millisecond.
// It prints one line when it listens. Writes block, so a receiver that has stopped reading stalls
// all connections: use one relay for each cluster.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

enum { MAX_SOCKETS = 1024, READ_BYTES = 1 << 16, BACKLOG = 64, NANOSECONDS = 1000000000 };

// Bytes on their way. A chunk without bytes is the end of its stream.
struct chunk {
    struct chunk *next;
    int64_t due;
    int source;
    size_t size;
    char bytes[];
};

struct socket_state {
    int target_port;  // of a listener; 0 for a connection
    int partner;      // the other half of a relayed connection
    bool has_ended;   // the end of its input has been passed on
};

// Both arrays are indexed by the file descriptor.
static struct pollfd polled[MAX_SOCKETS];
static struct socket_state sockets[MAX_SOCKETS];
static int socket_count;
// All chunks have the same delay, so this queue is in the order of their deadlines.
static struct chunk *first, *last;
static int64_t delay;

static int checked(int result, const char *what) {
    if (result < 0) err(1, "%s", what);
    return result;
}

static int64_t now(void) {
    struct timespec time;
    checked(clock_gettime(CLOCK_MONOTONIC, &time), "clock_gettime");
    return (int64_t)time.tv_sec * NANOSECONDS + time.tv_nsec;
}

static struct sockaddr_in loopback(int port) {
    return (struct sockaddr_in){
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
}

static void enable(int fd, int level, int option) {
    int on = 1;
    checked(setsockopt(fd, level, option, &on, sizeof on), "setsockopt");
}

static void watch(int fd, struct socket_state state) {
    if (fd >= MAX_SOCKETS) errx(1, "more than %d sockets", MAX_SOCKETS);
    enable(fd, IPPROTO_TCP, TCP_NODELAY);
    while (socket_count <= fd) polled[socket_count++].fd = -1;
    polled[fd] = (struct pollfd){.fd = fd, .events = POLLIN};
    sockets[fd] = state;
}

static void listen_for(const char *route) {
    int from, to;
    if (sscanf(route, "%d:%d", &from, &to) != 2) errx(2, "%s is not FROM:TO", route);
    int fd = checked(socket(AF_INET, SOCK_STREAM, 0), "socket");
    struct sockaddr_in address = loopback(from);
    enable(fd, SOL_SOCKET, SO_REUSEADDR);
    checked(bind(fd, (struct sockaddr *)&address, sizeof address), route);
    checked(listen(fd, BACKLOG), "listen");
    watch(fd, (struct socket_state){.target_port = to});
}

static void close_both(int one, int other) {
    checked(close(one), "close");
    checked(close(other), "close");
}

static void accept_connection(int listener) {
    int caller = checked(accept(listener, NULL, NULL), "accept");
    int target = checked(socket(AF_INET, SOCK_STREAM, 0), "socket");
    struct sockaddr_in address = loopback(sockets[listener].target_port);
    if (connect(target, (struct sockaddr *)&address, sizeof address) < 0) {
        close_both(caller, target);  // the member has not started yet
        return;
    }
    watch(caller, (struct socket_state){.partner = target});
    watch(target, (struct socket_state){.partner = caller});
}

static void receive(int fd) {
    static char buffer[READ_BYTES];
    ssize_t size = read(fd, buffer, sizeof buffer);
    if (size <= 0) {  // a reset ends the stream, too
        size = 0;
        polled[fd].fd = -1;
    }
    struct chunk *chunk = malloc(sizeof *chunk + size);
    if (!chunk) err(1, "malloc");
    *chunk = (struct chunk){.due = now() + delay, .source = fd, .size = size};
    memcpy(chunk->bytes, buffer, size);
    *(first ? &last->next : &first) = chunk;
    last = chunk;
}

static void deliver(const struct chunk *chunk) {
    int to = sockets[chunk->source].partner;
    if (chunk->size == 0) {
        if (shutdown(to, SHUT_RDWR) < 0 && errno != ENOTCONN) err(1, "shutdown");
        sockets[chunk->source].has_ended = true;
        if (sockets[to].has_ended) close_both(to, chunk->source);
    }
    for (size_t done = 0; done < chunk->size;) {
        ssize_t sent = send(to, chunk->bytes + done, chunk->size - done, MSG_NOSIGNAL);
        if (sent < 0 && (errno == EPIPE || errno == ECONNRESET)) return;  // `receive` sees the end
        done += checked(sent, "send");
    }
}

// Waits for input, or until the first chunk is due.
static void wait_for_work(void) {
    int64_t left = first ? first->due - now() : 0;
    if (left < 0) left = 0;
    struct timespec timeout = {left / NANOSECONDS, left % NANOSECONDS};
    checked(ppoll(polled, socket_count, first ? &timeout : NULL, NULL), "ppoll");
}

int main(int count, char **arguments) {
    if (count < 3) errx(2, "usage: relay MICROSECONDS FROM:TO [FROM:TO ...]");
    delay = atoll(arguments[1]) * 1000;
    checked(prctl(PR_SET_TIMERSLACK, 1000), "prctl");  // in nanoseconds; the default is 50,000
    for (int at = 2; at < count; at++) listen_for(arguments[at]);
    if (puts("listening") < 0 || fflush(stdout) != 0) err(1, "stdout");
    for (;;) {
        wait_for_work();
        for (int fd = 0; fd < socket_count; fd++) {
            if (polled[fd].fd < 0 || !polled[fd].revents) continue;
            if (sockets[fd].target_port) accept_connection(fd);
            else receive(fd);
        }
        while (first && first->due <= now()) {
            struct chunk *chunk = first;
            first = chunk->next;
            deliver(chunk);
            free(chunk);
        }
    }
}
