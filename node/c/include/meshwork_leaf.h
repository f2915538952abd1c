/*
 * A leaf of a Meshwork mesh: a durable replica of some keys, for small devices.
 *
 * Only syncs, downloads and watches wait for the network. A write is on the disk when it returns.
 * "{id}" in a key stands for the id of the leaf. If the ticket uses "{name}" or a label, keys can
 * use these, too. Any thread can call the functions. The caller frees each returned text or value
 * with meshwork_free(). meshwork.h explains the results, meshwork_error() and the log.
 *
 * A leaf runs in the process that opened it. After fork(), calls in the child process fail with
 * MESHWORK_ERROR_FORKED, and closing a handle there does not affect the leaf. A child process that
 * needs a leaf opens one in a folder of its own.
 */
#ifndef MESHWORK_LEAF_H
#define MESHWORK_LEAF_H

#include "meshwork.h"

#ifdef __cplusplus
extern "C" {
#endif

/* The write was refused, because too many changes, readings or uploads wait for a member. */
#define MESHWORK_QUEUE_FULL 4
/* The members do not serve this leaf, for example because it was revoked. */
#define MESHWORK_DENIED 5
/* The leaf has synced, but has refused changes, logs or uploads. */
#define MESHWORK_REFUSED 6

/* The results of meshwork_error_kind() for a leaf. Later releases may add kinds. */
#define MESHWORK_ERROR_TICKET 10                /* the text is not a whole ticket for a leaf */
#define MESHWORK_ERROR_OTHER_MESH 11            /* the folder belongs to another mesh than the ticket */
#define MESHWORK_ERROR_NOT_JOINED 12            /* the folder has no leaf, and needs a ticket */
#define MESHWORK_ERROR_IN_USE 13                /* another leaf has the folder open */
#define MESHWORK_ERROR_UNREADABLE 14            /* the folder is from a later release, or has lost its identity */
#define MESHWORK_ERROR_WRONG_KEY 15             /* the encryption key is missing or wrong */
#define MESHWORK_ERROR_IO 16                    /* the disk or the operating system has failed */
#define MESHWORK_ERROR_PROXY 17                 /* the address of the proxy is malformed */
#define MESHWORK_ERROR_KEY 18                   /* the name is not that of a key */
#define MESHWORK_ERROR_NOT_ALLOWED 19           /* the grants do not cover the key */
#define MESHWORK_ERROR_NO_OWN_KEYS 20           /* no grant for writing contains {id} or {name} */
#define MESHWORK_ERROR_QUEUE_FULL 21            /* waiting and refused changes have reached queue_bytes */
#define MESHWORK_ERROR_TOO_LARGE 22             /* the change has more than 256 KiB */
#define MESHWORK_ERROR_UNSUPPORTED 23           /* the change has no operation, or sets a deadline */
#define MESHWORK_ERROR_APPLY 24                 /* the operation does not fit the value */
#define MESHWORK_ERROR_JSON 25                  /* the value is not the expected JSON */
#define MESHWORK_ERROR_NOT_SYNCED 26            /* the sync has timed out; the leaf keeps trying */
#define MESHWORK_ERROR_DENIED 27                /* the members do not serve this leaf */
#define MESHWORK_ERROR_REFUSED 28               /* synced, apart from refused changes */
#define MESHWORK_ERROR_OVERSIZED 29             /* synced, apart from a key that lacks more than 1 MiB */
#define MESHWORK_ERROR_DAMAGED 30               /* synced, but the store was damaged; reported once */
#define MESHWORK_ERROR_CLOSED 31                /* the leaf was closed */
#define MESHWORK_ERROR_READINGS_FULL 32         /* waiting readings have reached readings_bytes */
#define MESHWORK_ERROR_REFUSED_LOG 33           /* synced, apart from a log that the members refuse */
#define MESHWORK_ERROR_READING_TOO_LARGE 34     /* the reading has more than 64 KiB */
#define MESHWORK_ERROR_TOO_MANY_LOGS 35         /* 64 other logs have waiting readings */
#define MESHWORK_ERROR_TOO_MANY_KEYS 36         /* the leaf has 200,000 keys */
#define MESHWORK_ERROR_NO_FILE 37               /* the mesh has no file under the key */
#define MESHWORK_ERROR_NOT_DOWNLOADED 38        /* the download has stalled; the next one continues it */
#define MESHWORK_ERROR_TRANSACTION_TOO_LARGE 39 /* more than 255 changes, or more than 1 MiB */
#define MESHWORK_ERROR_READ_AFTER_WRITE 40      /* the transaction reads a key that it has written */
#define MESHWORK_ERROR_TRANSACTION_ENDED 41     /* the handle belongs to a finished transaction */
#define MESHWORK_ERROR_TRANSACTION_BUSY 42      /* another transaction has not ended within 30 s */
#define MESHWORK_ERROR_BLOCKED 43               /* synced, apart from changes that wait for a quota */
#define MESHWORK_ERROR_UPLOADS_FULL 44          /* the disk or uploads_bytes has no room for a copy */
#define MESHWORK_ERROR_REFUSED_UPLOAD 45        /* synced, apart from an upload that the mesh refuses */

typedef struct meshwork_leaf meshwork_leaf;
typedef struct meshwork_leaf_changes meshwork_leaf_changes;
typedef struct meshwork_leaf_job meshwork_leaf_job;
typedef struct meshwork_leaf_joined meshwork_leaf_joined;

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

/*
 * The merge function of the custom values with a tag. It passes the join of two payloads to
 * meshwork_leaf_joined_set(), and returns MESHWORK_OK. Any other result refuses the payloads. The
 * join must be commutative, associative and idempotent. The function runs on any thread until the
 * leaf is closed, and calls no other function of the library.
 */
typedef struct {
    uint16_t tag;
    int (*join)(void *context, const void *mine, size_t mine_size, const void *theirs, size_t theirs_size, meshwork_leaf_joined *joined);
    void *context;
} meshwork_leaf_merge_function;

/*
 * All options. Zero stands for the default of each field. Later releases append fields.
 *
 *     meshwork_leaf_config config = {.size = sizeof config, .device = "door-17"};
 */
typedef struct {
    size_t size;                  /* sizeof(meshwork_leaf_config) */
    const char *device;           /* as for meshwork_leaf_open() */
    const unsigned char *key;     /* 32 random bytes that encrypt the files of the leaf */
    const char *const *addresses; /* replace those of the ticket and the members; NULL ends them */
    const char *proxy;            /* "http://host:port"; by default HTTPS_PROXY applies */
    const meshwork_leaf_merge_function *merges;
    size_t merges_count;
    int drops_oldest;        /* 1 to drop the oldest readings at their limit, instead of refusing */
    uint64_t queue_bytes;    /* the memory for waiting and refused changes; 16 MiB by default */
    uint64_t readings_bytes; /* the disk space for waiting readings; 512 MiB by default */
    uint64_t uploads_bytes;  /* the disk space for waiting uploads; 1 GiB by default */
} meshwork_leaf_config;

/* The state of a download. */
typedef struct {
    uint64_t bytes;         /* the bytes that have arrived */
    uint64_t file_bytes;    /* the length of the file, or 0 until it is known */
    unsigned char hash[32]; /* after success: the BLAKE3 hash of the file */
    int is_new;             /* after success: 0 if the path had this content already */
} meshwork_leaf_progress;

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
/* The same, with the options for readings. */
int meshwork_leaf_open_with(const char *folder, const char *ticket, const meshwork_leaf_options *options, meshwork_leaf **leaf);
/* The same, with all options, which can be NULL. The ticket can be NULL if the folder has a leaf. */
int meshwork_leaf_start(const char *folder, const char *ticket, const meshwork_leaf_config *config, meshwork_leaf **leaf);
/*
 * Delivers the waiting changes, readings and uploads for up to 5 s, and then closes the leaf and
 * releases its folder. The call does not wait if nothing is left to deliver, or once an attempt has
 * reached no member. The handle stays valid. Waiting and later calls of all threads fail with
 * MESHWORK_ERROR_CLOSED.
 *
 * The leaf is closed whatever the result is. With MESHWORK_ERROR_NOT_SYNCED, meshwork_error() counts
 * the data that stays on the device until the next start. MESHWORK_REFUSED reports refused changes.
 */
int meshwork_leaf_shutdown(meshwork_leaf *leaf);
/* The same, with another timeout, which can be 0. */
int meshwork_leaf_shutdown_within(meshwork_leaf *leaf, unsigned timeout_ms);
/*
 * Does the same as meshwork_leaf_shutdown(), and frees the handle, so no call with it may begin
 * afterwards. Views, watches and jobs are freed separately, before or after the leaf.
 */
int meshwork_leaf_close(meshwork_leaf *leaf);
/* The caller frees the id. */
int meshwork_leaf_id(meshwork_leaf *leaf, char **id);
/* Returns MESHWORK_NOTHING, or the value of a label that the caller frees. */
int meshwork_leaf_label(meshwork_leaf *leaf, const char *key, char **value);
/* Returns the name and all labels as a JSON object. */
int meshwork_leaf_labels(meshwork_leaf *leaf, char **json);
/* Returns the replica id of the leaf's writes, which receives rights in bounded counters. */
int meshwork_leaf_replica(meshwork_leaf *leaf, char **replica);

/*
 * A view is a handle with relative keys. meshwork_leaf_own() views the keys under the first writable
 * prefix with "{id}", or else with "{name}". meshwork_leaf_map() views the fields of a map, which
 * merge one by one. Downloads, uploads and transactions refuse a view. meshwork_leaf_close() frees
 * a view, and leaves its leaf open.
 */
int meshwork_leaf_own(meshwork_leaf *leaf, meshwork_leaf **view);
int meshwork_leaf_map(meshwork_leaf *leaf, const char *key, meshwork_leaf **view);

/* Returns the number of this thread's last write, as a refusal names it. It is 0 in a transaction. */
uint64_t meshwork_leaf_change_number(void);

int meshwork_leaf_put(meshwork_leaf *leaf, const char *key, const void *value, size_t size);
/* Write some fields of a record, as meshwork_update() and meshwork_merge() do. */
int meshwork_leaf_update(meshwork_leaf *leaf, const char *key, const char *json);
int meshwork_leaf_merge(meshwork_leaf *leaf, const char *key, const char *json);
/* Returns MESHWORK_NOTHING, or a value that the caller frees. A zero follows it. */
int meshwork_leaf_get(meshwork_leaf *leaf, const char *key, void **value, size_t *size);
/* Visits all concurrent values of a key. meshwork_leaf_get() returns the latest of them. */
int meshwork_leaf_siblings(meshwork_leaf *leaf, const char *key, meshwork_each each, void *context);
int meshwork_leaf_delete(meshwork_leaf *leaf, const char *key);
int meshwork_leaf_counter_add(meshwork_leaf *leaf, const char *key, int64_t amount);
int meshwork_leaf_counter_get(meshwork_leaf *leaf, const char *key, int64_t *sum);
int meshwork_leaf_set_add(meshwork_leaf *leaf, const char *key, const void *element, size_t size);
int meshwork_leaf_set_remove(meshwork_leaf *leaf, const char *key, const void *element, size_t size);
int meshwork_leaf_set_each(meshwork_leaf *leaf, const char *key, meshwork_each each, void *context);
int meshwork_leaf_list_push(meshwork_leaf *leaf, const char *key, const void *element, size_t size);
int meshwork_leaf_list_each(meshwork_leaf *leaf, const char *key, meshwork_each each, void *context);
int meshwork_leaf_list_length(meshwork_leaf *leaf, const char *key, size_t *length);
/* Flags. Turning a flag on wins over turning it off at the same time. */
int meshwork_leaf_flag_set(meshwork_leaf *leaf, const char *key, int is_on);
int meshwork_leaf_flag_get(meshwork_leaf *leaf, const char *key, int *is_on);
/* Visits the keys with a prefix, in order. They are whole, unless the handle is a view. */
int meshwork_leaf_keys(meshwork_leaf *leaf, const char *prefix, meshwork_each each, void *context);

/* Custom values. Reading returns MESHWORK_NOTHING without a payload or a merge function. */
int meshwork_leaf_custom_merge(meshwork_leaf *leaf, const char *key, uint16_t tag, const void *payload, size_t size);
int meshwork_leaf_custom_get(meshwork_leaf *leaf, const char *key, uint16_t tag, void **value, size_t *size);
/* Copies the result of a merge function. */
int meshwork_leaf_joined_set(meshwork_leaf_joined *joined, const void *payload, size_t size);

/*
 * Write and read values of any kind, in the JSON of the HTTP API. meshwork_leaf_apply() applies an
 * array such as [{"op":"max","number":7}], all or none. meshwork_leaf_values() returns an array such
 * as [{"kind":"max","value":7}]. It is empty if the key has no value, and has several values after
 * concurrent writes of different kinds. Bytes are a string, or {"base64":"..."}.
 */
int meshwork_leaf_apply(meshwork_leaf *leaf, const char *key, const char *json);
int meshwork_leaf_values(meshwork_leaf *leaf, const char *key, char **json);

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
/* Sets the number of readings in a log that no member has confirmed. */
int meshwork_leaf_log_waiting(meshwork_leaf *leaf, const char *log, uint64_t *readings);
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

/*
 * Upload a file or bytes as a file of the mesh. The calls work offline, and return once the leaf has
 * a copy on its disk. The upload resumes after cuts and restarts.
 */
int meshwork_leaf_upload(meshwork_leaf *leaf, const char *key, const char *path);
int meshwork_leaf_upload_bytes(meshwork_leaf *leaf, const char *key, const void *content, size_t size);
/*
 * Returns the waiting uploads as a JSON array, the oldest first. Each has key, bytes, sent_bytes,
 * is_held (a member has the whole file, but no majority), and refusal and refusal_code (both null, or
 * a sentence and a name such as "quota").
 */
int meshwork_leaf_uploads(meshwork_leaf *leaf, char **json);
/* Sets the bytes that a member has, and the length. Returns MESHWORK_NOTHING if no upload waits. */
int meshwork_leaf_upload_progress(meshwork_leaf *leaf, const char *key, uint64_t *sent_bytes, uint64_t *bytes);
/* Drops a waiting upload, or returns MESHWORK_NOTHING. */
int meshwork_leaf_cancel_upload(meshwork_leaf *leaf, const char *key);

int meshwork_leaf_status(meshwork_leaf *leaf, meshwork_leaf_state *status);
/*
 * Returns the whole status as a JSON object. Later releases add fields.
 *
 *     numbers:       waiting, held, refused, readings_waiting, readings_held, readings_dropped,
 *                    uploads_waiting
 *     true or false: is_current
 *     text or null:  member, problem, damaged, cloned_from, blocked
 *     texts:         oversized, refused_logs, near_limits (such as "queue" or "disk")
 */
int meshwork_leaf_status_json(meshwork_leaf *leaf, char **json);
/* Sets 1 if a member serves the leaf now, and 0 otherwise. */
int meshwork_leaf_is_connected(meshwork_leaf *leaf, int *is_connected);
/* Waits until the leaf and a member have each other's changes. It also syncs without this call. */
int meshwork_leaf_sync(meshwork_leaf *leaf, unsigned timeout_ms);
/* Returns the oldest refused change, or MESHWORK_NOTHING. It stays until it is dismissed. */
int meshwork_leaf_refused(meshwork_leaf *leaf, meshwork_leaf_refusal *change);
/*
 * Returns all refused changes as a JSON array, the oldest first. Each has number, key, reason, code
 * (such as "not_allowed"), is_uncertain, transaction (a number or null), operations (as for
 * meshwork_leaf_apply()), and violation (null, or field, rule and message of a schema).
 */
int meshwork_leaf_refusals(meshwork_leaf *leaf, char **json);
int meshwork_leaf_dismiss(meshwork_leaf *leaf, uint64_t number);

/*
 * A job runs a sync or a download in the background, so that the caller can wait in short slices,
 * show progress, or cancel. A download fails after patience_ms without progress; 0 stands for 90 s.
 */
int meshwork_leaf_sync_begin(meshwork_leaf *leaf, uint64_t timeout_ms, meshwork_leaf_job **job);
int meshwork_leaf_download_begin(meshwork_leaf *leaf, const char *key, const char *path, uint64_t patience_ms, meshwork_leaf_job **job);
/*
 * Returns MESHWORK_NOTHING if the job still runs after the timeout, and otherwise its result. A key
 * that is no file fails with MESHWORK_ERROR_NO_FILE.
 */
int meshwork_leaf_job_wait(meshwork_leaf_job *job, unsigned timeout_ms);
int meshwork_leaf_job_progress(meshwork_leaf_job *job, meshwork_leaf_progress *progress);
/* Frees a job, and cancels it if it still runs. A later download continues a cancelled one. */
void meshwork_leaf_job_end(meshwork_leaf_job *job);

/* Reports the present keys under a prefix, and then each change. One thread at a time uses a watch. */
int meshwork_leaf_watch(meshwork_leaf *leaf, const char *prefix, meshwork_leaf_changes **watch);
/* Returns MESHWORK_NOTHING after the timeout, or a key that the caller frees. */
int meshwork_leaf_watch_next(meshwork_leaf_changes *watch, unsigned timeout_ms, char **key);
/*
 * The same, but also returns the state of the key, and fails with MESHWORK_ERROR_CLOSED once the leaf
 * is closed. `value` is as for meshwork_leaf_get(), and NULL after a deletion or for another kind.
 * `json` is as for meshwork_leaf_values(). Each of `value`, `size` and `json` can be NULL.
 */
int meshwork_leaf_watch_change(meshwork_leaf_changes *watch, unsigned timeout_ms, char **key, void **value, size_t *size, char **json);
void meshwork_leaf_watch_end(meshwork_leaf_changes *watch);

#ifdef __cplusplus
}
#endif

#endif
