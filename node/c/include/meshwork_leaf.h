/*
 * A leaf of a Meshwork mesh: a durable replica of some keys, for small devices.
 *
 * Only meshwork_leaf_sync() and meshwork_leaf_download() wait for the network. A write is on the disk
 * when it returns. "{id}" in a key stands for the id of the leaf. If the ticket uses "{name}" or a
 * label, keys can use these, too. Any thread can call the functions, but no child of fork().
 * meshwork.h explains the results, meshwork_error() and meshwork_free().
 */
#ifndef MESHWORK_LEAF_H
#define MESHWORK_LEAF_H

#include "meshwork.h"

#ifdef __cplusplus
extern "C" {
#endif

/* The write was refused, because too many changes or readings wait for a member. */
#define MESHWORK_QUEUE_FULL 4
/* The members do not serve this leaf, for example because it was revoked. */
#define MESHWORK_DENIED 5
/* The leaf has synced, but has refused changes or logs. */
#define MESHWORK_REFUSED 6

typedef struct meshwork_leaf meshwork_leaf;
typedef struct meshwork_leaf_changes meshwork_leaf_changes;

/* A change that was rolled back. The caller frees key, reason and value. */
typedef struct {
    uint64_t number;
    char *key;
    char *reason;
    void *value; /* of a put; otherwise NULL */
    size_t size;
    int64_t amount;   /* of an addition; otherwise 0 */
    int is_uncertain; /* 1 if an earlier attempt may have taken effect */
} meshwork_leaf_refusal;

/* Zero stands for the default of each field. */
typedef struct {
    const char *device;
    const unsigned char *key; /* 32 random bytes that encrypt the files of the leaf */
    uint64_t readings_bytes;  /* the disk space for waiting readings; 512 MiB by default */
    int drops_oldest;         /* 1 to drop the oldest readings at this limit, instead of refusing */
} meshwork_leaf_options;

/* The bits of the limits that a leaf is near. */
#define MESHWORK_NEAR_KEYS 1u
#define MESHWORK_NEAR_QUEUE 2u
#define MESHWORK_NEAR_READINGS 4u
#define MESHWORK_NEAR_DISK 8u
#define MESHWORK_NEAR_QUOTA 16u
#define MESHWORK_NEAR_RIGHTS 32u /* the members refuse a log with waiting readings */

typedef struct {
    uint64_t waiting; /* changes that no member has confirmed */
    uint64_t readings_waiting;
    uint64_t readings_held; /* a member has them, but no majority of the replicas */
    uint64_t readings_dropped;
    uint32_t near_limits;
} meshwork_leaf_state;

/*
 * Opens or creates the leaf in a folder, with a ticket from `meshwork invite --leaf`. The device is
 * NULL or a lasting name, such as a serial number. Under another name, the store becomes a new leaf.
 */
int meshwork_leaf_open(const char *folder, const char *ticket, const char *device, meshwork_leaf **leaf);
/* The same, and encrypts the file of the leaf with a key of 32 random bytes. */
int meshwork_leaf_open_encrypted(const char *folder, const unsigned char key[32], const char *ticket, const char *device, meshwork_leaf **leaf);
/* The same, with all options. */
int meshwork_leaf_open_with(const char *folder, const char *ticket, const meshwork_leaf_options *options, meshwork_leaf **leaf);
/* Closes the leaf, after all other calls with it have returned. */
void meshwork_leaf_close(meshwork_leaf *leaf);
/* The caller frees the id. */
int meshwork_leaf_id(meshwork_leaf *leaf, char **id);
/* Returns MESHWORK_NOTHING, or the value of a label that the caller frees. */
int meshwork_leaf_label(meshwork_leaf *leaf, const char *key, char **value);

int meshwork_leaf_put(meshwork_leaf *leaf, const char *key, const void *value, size_t size);
/* Write some fields of a record, as meshwork_update() and meshwork_merge() do. */
int meshwork_leaf_update(meshwork_leaf *leaf, const char *key, const char *json);
int meshwork_leaf_merge(meshwork_leaf *leaf, const char *key, const char *json);
/* Returns MESHWORK_NOTHING, or a value that the caller frees. A zero follows it. */
int meshwork_leaf_get(meshwork_leaf *leaf, const char *key, void **value, size_t *size);
int meshwork_leaf_delete(meshwork_leaf *leaf, const char *key);
int meshwork_leaf_counter_add(meshwork_leaf *leaf, const char *key, int64_t amount);
int meshwork_leaf_counter_get(meshwork_leaf *leaf, const char *key, int64_t *sum);
int meshwork_leaf_set_add(meshwork_leaf *leaf, const char *key, const void *element, size_t size);
int meshwork_leaf_set_remove(meshwork_leaf *leaf, const char *key, const void *element, size_t size);
int meshwork_leaf_set_each(meshwork_leaf *leaf, const char *key, meshwork_each each, void *context);
int meshwork_leaf_list_push(meshwork_leaf *leaf, const char *key, const void *element, size_t size);
int meshwork_leaf_list_each(meshwork_leaf *leaf, const char *key, meshwork_each each, void *context);
/* Visits the whole keys with a prefix, in order. */
int meshwork_leaf_keys(meshwork_leaf *leaf, const char *prefix, meshwork_each each, void *context);

/*
 * Calls a function, and makes its writes to the scope as one: they are stored, and later accepted or
 * refused, together. If the function returns another result than MESHWORK_OK, this call returns it,
 * and nothing has changed. The function reads a key only before it writes it, and neither keeps nor
 * closes the scope. The transactions of all threads run one after the other.
 */
int meshwork_leaf_transaction(meshwork_leaf *leaf, int (*write)(meshwork_leaf *scope, void *context), void *context);
/* Sets a number that the refused changes of one transaction share, or 0 for a single change. */
int meshwork_leaf_transaction_of(meshwork_leaf *leaf, uint64_t number, uint64_t *transaction);

/* Appends a reading to a log. It waits on the disk, and leaves the device once it is confirmed. */
int meshwork_leaf_append(meshwork_leaf *leaf, const char *log, const char *json);
/* Visits the logs with readings that the members refuse, as after the device was renamed. */
int meshwork_leaf_refused_logs(meshwork_leaf *leaf, meshwork_each each, void *context);
/* Sends the waiting readings of a log to another one. */
int meshwork_leaf_move_log(meshwork_leaf *leaf, const char *from, const char *to);
/* Drops the waiting readings of a log. */
int meshwork_leaf_discard(meshwork_leaf *leaf, const char *log);
/*
 * Downloads and verifies a file, and sets 0 if the path had its content already. Returns
 * MESHWORK_NOTHING if the key is no file. It fails after 90 s without progress, and the next call
 * continues.
 */
int meshwork_leaf_download(meshwork_leaf *leaf, const char *key, const char *path, int *is_new);

int meshwork_leaf_status(meshwork_leaf *leaf, meshwork_leaf_state *status);
/* Sets 1 if a member serves the leaf now, and 0 otherwise. */
int meshwork_leaf_is_connected(meshwork_leaf *leaf, int *is_connected);
/* Waits until the leaf and a member have each other's changes. It also syncs without this call. */
int meshwork_leaf_sync(meshwork_leaf *leaf, unsigned timeout_ms);
/* Returns the oldest refused change, or MESHWORK_NOTHING. It stays until it is dismissed. */
int meshwork_leaf_refused(meshwork_leaf *leaf, meshwork_leaf_refusal *change);
int meshwork_leaf_dismiss(meshwork_leaf *leaf, uint64_t number);

/* Reports the present keys under a prefix, and then each change. One thread at a time uses a watch. */
int meshwork_leaf_watch(meshwork_leaf *leaf, const char *prefix, meshwork_leaf_changes **watch);
/* Returns MESHWORK_NOTHING after the timeout, or a key that the caller frees. */
int meshwork_leaf_watch_next(meshwork_leaf_changes *watch, unsigned timeout_ms, char **key);
void meshwork_leaf_watch_end(meshwork_leaf_changes *watch);

#ifdef __cplusplus
}
#endif

#endif
