/*
 * A host program with default signal handling, which holds a leaf, or a node with -DNODE. It reads
 * one command on each line, and answers with one line. host.py has the same commands.
 */
#define _XOPEN_SOURCE 700
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

#include "meshwork_leaf.h"

static char answer[2048], logged[1024];
static pthread_mutex_t log_lock = PTHREAD_MUTEX_INITIALIZER;

static void count(void *number, const void *element, size_t size) {
    (void)element, (void)size;
    ++*(int *)number;
}

/* Reports each call that does not name the fork as the reason of its failure. */
#define REFUSED(call) \
    if ((call) != MESHWORK_FAILED || meshwork_error_kind() != MESHWORK_ERROR_FORKED) \
        return snprintf(answer, sizeof answer, "%s", #call), MESHWORK_OK

#ifdef NODE
#include "node_calls.h"
#else
#include "leaf_calls.h"
#endif

static int write_keys(const char *name) {
    char key[256];
    int result = MESHWORK_OK;

    for (int number = 0; number < 10 && result == MESHWORK_OK; number++) {
        snprintf(key, sizeof key, "fleet/%.100s/%d", name, number);
        result = write_key(key);
    }
    return result;
}

/* Remembers the last line, and that the library refuses a call from here. */
static void receive_log(void *context, int level, const char *target, const char *message) {
    int is_refused = write_key("fleet/log") == MESHWORK_INVALID;

    pthread_mutex_lock(&log_lock);
    if (is_refused && level >= MESHWORK_LOG_ERROR && level <= MESHWORK_LOG_DEBUG)
        snprintf(context, sizeof logged, "%s %s", target, message);
    pthread_mutex_unlock(&log_lock);
}

static void ignore(int number) { (void)number; }

/* Interrupts system calls each millisecond, and does not restart them. */
static void start_timer(void) {
    struct sigaction action = {.sa_handler = ignore};
    struct itimerval each = {{0, 1000}, {0, 1000}};

    sigaction(SIGALRM, &action, NULL);
    setitimer(ITIMER_REAL, &each, NULL);
}

/* The signal ends the process if any thread of the library accepts it. */
static void await_signal(void) {
    sigset_t awaited;
    int number;

    sigemptyset(&awaited);
    sigaddset(&awaited, SIGUSR1);
    pthread_sigmask(SIG_BLOCK, &awaited, NULL);
    kill(getpid(), SIGUSR1);
    sigwait(&awaited, &number);
}

/* The child answers this and the next commands. After its exit, the parent reports the status. */
static void hand_over_to_child(void) {
    int status;
    pid_t child = fork();

    if (child > 0 && waitpid(child, &status, 0) == child)
        snprintf(answer, sizeof answer, "child %d", status);
}

/* The child lives until the test closes the standard input. */
static void leave_child(void) {
    char byte;

    if (fork() == 0)
        _exit(puts("ok") < 0 || fflush(stdout) || read(STDIN_FILENO, &byte, 1) < 0);
    pause();
}

static void write_and_close(void) {
    int result = write_keys("last");

    /* A failure must be safe here, too. */
    if (result != MESHWORK_OK || write_key("no key") == MESHWORK_OK || !*meshwork_error())
        _exit(9);
    close_handles();
}

static int run(const char *command, const char *argument) {
    struct rlimit no_files = {3, 3};

    if (!strcmp(command, "open")) return open_handles(argument);
    if (!strcmp(command, "write")) return write_keys(argument);
    if (!strcmp(command, "sync")) return sync_writes();
    if (!strcmp(command, "calls")) return try_all_calls();
    if (!strcmp(command, "log")) return meshwork_set_log(MESHWORK_LOG_DEBUG, receive_log, logged);

    if (!strcmp(command, "count")) {
        int number = 0, result = count_keys(&number);
        snprintf(answer, sizeof answer, "%d", number);
        return result;
    }
    if (!strcmp(command, "logged")) {
        pthread_mutex_lock(&log_lock);
        snprintf(answer, sizeof answer, "%s", logged);
        pthread_mutex_unlock(&log_lock);
    }

    if (!strcmp(command, "close")) close_handles();
    if (!strcmp(command, "fork")) hand_over_to_child();
    if (!strcmp(command, "orphan")) leave_child();
    if (!strcmp(command, "timer")) start_timer();
    if (!strcmp(command, "sigwait")) await_signal();
    if (!strcmp(command, "starve")) setrlimit(RLIMIT_NOFILE, &no_files);
    /* The failure creates thread-local state, which the exit destroys before its handlers run. */
    if (!strcmp(command, "atexit") && write_key("no key")) atexit(write_and_close);
    if (!strcmp(command, "exit")) exit(0);
    return MESHWORK_OK;
}

int main(void) {
    char line[1024];
    sigset_t timer;

    sigemptyset(&timer);
    sigaddset(&timer, SIGALRM);
    /* A child must not inherit buffered commands. */
    setvbuf(stdin, NULL, _IONBF, 0);

    while (fgets(line, sizeof line, stdin)) {
        char *command = strtok(line, " \n"), *argument = strtok(NULL, "\n");
        int result;

        /* The timer interrupts only the library, and not the reads and writes of this loop. */
        strcpy(answer, "ok");
        pthread_sigmask(SIG_UNBLOCK, &timer, NULL);
        result = run(command, argument);
        pthread_sigmask(SIG_BLOCK, &timer, NULL);

        if (result == MESHWORK_OK)
            puts(answer);
        else
            printf("error %s\n", meshwork_error());
        fflush(stdout);
    }
    return 0;
}
