/*
 * Meshwork: a node of a peer-to-peer data mesh inside a program.
 *
 * Reads and writes work without a network. Written values are sent to the other nodes as soon as
 * they are reachable, and merged there. Keys have the form "namespace/name", and texts are UTF-8.
 * All functions can be called from any thread, and block until they are done.
 *
 * A node runs in the process that opened it. After fork(), calls in the child process return
 * MESHWORK_FAILED, and meshwork_stop() there does not affect the node. A child process that needs
 * a node opens one in a folder of its own.
 *
 * The library prints nothing and installs no signal handler, and its threads block signals.
 *
 *     meshwork_node *node;
 *     if (meshwork_open("data", "greenhouse", NULL, &node) != MESHWORK_OK)
 *         return fprintf(stderr, "%s\n", meshwork_error()), 1;
 *     meshwork_counter_add(node, "sensors/door-openings", 1);
 *     meshwork_stop(node);
 */
#ifndef MESHWORK_H
#define MESHWORK_H

#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

/* The results of functions. */
#define MESHWORK_OK 0
/* There is no value, or nothing has changed. */
#define MESHWORK_NOTHING 1
/*
 * The call is invalid: for example, a key has no namespace, or a pointer is missing.
 * meshwork_error() returns the details.
 */
#define MESHWORK_INVALID 2
/*
 * The call was not carried out, or not as requested. meshwork_error() returns the reason, and a
 * possible solution.
 */
#define MESHWORK_FAILED 3

/* A running node. */
typedef struct meshwork_node meshwork_node;
/* A watch for changes of the keys with a prefix. */
typedef struct meshwork_watch meshwork_watch;
/*
 * A function that receives each element or key, and may call the library. The bytes are valid only
 * during the call. A zero follows them, which `size` does not count.
 */
typedef void (*meshwork_each)(void *context, const void *element, size_t size);

/*
 * Returns the reason for the last MESHWORK_INVALID or MESHWORK_FAILED of this thread. The text is
 * valid until the next one.
 */
const char *meshwork_error(void);

/* Returns the kind of the same failure, or 0 before the first. meshwork_leaf.h has further kinds. */
int meshwork_error_kind(void);

#define MESHWORK_ERROR_OTHER 1    /* only meshwork_error() describes the failure */
#define MESHWORK_ERROR_ARGUMENT 2 /* an argument is missing or malformed */
#define MESHWORK_ERROR_FORKED 3   /* the handle belongs to the parent process */
#define MESHWORK_ERROR_PANIC 4    /* a fault in Meshwork itself */

/* The levels of the log. */
#define MESHWORK_LOG_ERROR 1
#define MESHWORK_LOG_WARN 2
#define MESHWORK_LOG_INFO 3
#define MESHWORK_LOG_DEBUG 4
#define MESHWORK_LOG_TRACE 5

/*
 * A function that receives the log. `target` names a module, such as "meshwork_leaf::connection".
 * The texts are valid only during the call. The function runs on any thread, also on several at
 * once, and should return quickly. Its own calls of the library fail with MESHWORK_INVALID.
 */
typedef void (*meshwork_log)(void *context, int level, const char *target, const char *message);

/*
 * Sends the log of all nodes and leaves in this process to a function, up to a level. NULL turns the
 * log off, which is the default. When this call returns, the previous function no longer runs.
 */
int meshwork_set_log(int level, meshwork_log log, void *context);

/* Frees a value, key or ticket that a function returned. NULL is ignored. */
void meshwork_free(void *given);

/*
 * Starts the node in a folder. If the folder has no node yet, creates one, which founds a mesh with
 * this name. `listen` is the address and port for other nodes, such as "127.0.0.1:0"; NULL stands
 * for that in the folder's settings.
 */
int meshwork_open(const char *folder, const char *mesh, const char *listen, meshwork_node **node);

/*
 * Joins a mesh with a ticket from another node, and starts the new node. Later, meshwork_open()
 * starts it. `name` is a name for people; NULL stands for that of the machine. `listen` is as in
 * meshwork_open().
 */
int meshwork_join(const char *folder, const char *ticket, const char *name, const char *listen, meshwork_node **node);

/*
 * The same two functions for an encrypted folder, with a key of 32 random bytes. A new folder is
 * encrypted. A plain folder with a node is refused until `meshwork store encrypt` has converted it.
 */
int meshwork_open_encrypted(const char *folder, const unsigned char key[32], const char *mesh, const char *listen, meshwork_node **node);
int meshwork_join_encrypted(const char *folder, const unsigned char key[32], const char *ticket, const char *name, const char *listen, meshwork_node **node);

/* Zero stands for the default of each field. The options apply to one start. */
typedef struct {
    const char *listen;
    const unsigned char *key; /* 32 random bytes that encrypt the folder */
    int nearby;               /* 1 to find members on the local network by multicast */
} meshwork_options;

/* The same two functions with all options, which can be NULL. */
int meshwork_open_with(const char *folder, const char *mesh, const meshwork_options *options, meshwork_node **node);
int meshwork_join_with(const char *folder, const char *ticket, const char *name, const meshwork_options *options, meshwork_node **node);

/* Creates a ticket that admits one node, and is valid for this number of seconds. */
int meshwork_invite(const meshwork_node *node, unsigned valid_seconds, char **ticket);

/*
 * Delivers the waiting writes for up to 5 s, and stops a node. A warning in the log reports the rest,
 * which stays in the folder until the next start. The pointer is invalid afterwards.
 */
void meshwork_stop(meshwork_node *node);

/*
 * Write and read a value, which can be any bytes. After the value, meshwork_get() returns a zero
 * byte that `size` does not count. `size` can be NULL.
 */
int meshwork_put(const meshwork_node *node, const char *key, const void *value, size_t size);
int meshwork_get(const meshwork_node *node, const char *key, void **value, size_t *size);

/*
 * Write some fields of a record, which is a JSON object. Concurrent writes of different fields
 * merge. meshwork_update() replaces each named field as a whole. meshwork_merge() takes a JSON
 * Merge Patch (RFC 7396): inner objects name inner fields, and null removes a field.
 */
int meshwork_update(const meshwork_node *node, const char *key, const char *json);
int meshwork_merge(const meshwork_node *node, const char *key, const char *json);

/* Deletes a key of any type. */
int meshwork_delete(const meshwork_node *node, const char *key);

/* Counters. Concurrent additions on several nodes add up. */
int meshwork_counter_add(const meshwork_node *node, const char *key, int64_t amount);
int meshwork_counter_get(const meshwork_node *node, const char *key, int64_t *total);

/* Sets of elements, which can be any bytes. meshwork_set_each() visits them in order. */
int meshwork_set_add(const meshwork_node *node, const char *key, const void *element, size_t size);
int meshwork_set_remove(const meshwork_node *node, const char *key, const void *element, size_t size);
int meshwork_set_each(const meshwork_node *node, const char *key, meshwork_each each, void *context);

/*
 * Lists. meshwork_list_push() appends an element. meshwork_list_take() removes the first one, and
 * returns it as meshwork_get() does. Two nodes may take the same element, and so may one node
 * after a failure of its disk.
 */
int meshwork_list_push(const meshwork_node *node, const char *key, const void *element, size_t size);
int meshwork_list_take(const meshwork_node *node, const char *key, void **element, size_t *size);
int meshwork_list_each(const meshwork_node *node, const char *key, meshwork_each each, void *context);

/*
 * Visits the whole keys with a prefix, such as "sensors/", in order. Keys that are only on
 * unreachable nodes are left out.
 */
int meshwork_keys(const meshwork_node *node, const char *prefix, meshwork_each each, void *context);

/*
 * Mirrors the keys with a prefix, such as "shops/3/", on this node, also after a restart. The keys
 * arrive in the background. Nodes that mirror the same keys sync them without their replicas.
 */
int meshwork_keep(const meshwork_node *node, const char *prefix);

/*
 * Waits until every write on this node has reached a quorum of its replicas. Returns
 * MESHWORK_FAILED after the timeout; the writes are still delivered later.
 */
int meshwork_synced(const meshwork_node *node, unsigned timeout_ms);

/*
 * A watch reports changes of the keys with a prefix, such as "sensors/", on any node.
 * meshwork_watch_next() waits for the next change, and returns MESHWORK_NOTHING after the timeout.
 * If it returns MESHWORK_OK and a `key` of NULL, changes were missed: read the keys again. Only one
 * thread at a time may use a watch. Close each watch, before or after its node is stopped.
 */
int meshwork_watch_open(const meshwork_node *node, const char *prefix, meshwork_watch **watch);
int meshwork_watch_next(meshwork_watch *watch, unsigned timeout_ms, char **key);
void meshwork_watch_close(meshwork_watch *watch);

#ifdef __cplusplus
}
#endif

#endif
