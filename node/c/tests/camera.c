/* Uses the calls of a leaf that the sensors do not need. The first half works without a member. */
#define _XOPEN_SOURCE 700
#include <assert.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "meshwork_leaf.h"

#define OK(call) (void)((call) == MESHWORK_OK || fail(#call, meshwork_error()))
#define FAILS(call, kind) (void)(((call) >= MESHWORK_INVALID && meshwork_error_kind() == MESHWORK_ERROR_##kind) || fail(#call, meshwork_error()))
/* The call returns a text in `text`, which must contain a part. */
#define HAS(call, part) (OK(call), (void)(strstr(text, part) || fail(#call, text)), meshwork_free(text))

static const char *folder, *ticket, *firmware;
static char *text;

static int fail(const char *call, const char *found) {
    fprintf(stderr, "%s: %s\n", call, found);
    exit(1);
}

static void append(void *context, const void *element, size_t size) { strncat(context, element, size); }

/* Keeps the greater of two digits. */
static int greater(void *calls, const void *mine, size_t mine_size, const void *theirs, size_t theirs_size, meshwork_leaf_joined *joined) {
    ++*(int *)calls;
    if (mine_size != 1 || theirs_size != 1)
        return MESHWORK_INVALID;
    return meshwork_leaf_joined_set(joined, memcmp(mine, theirs, 1) > 0 ? mine : theirs, 1);
}

static void checks_its_options(void) {
    struct { meshwork_leaf_config config; uint64_t later; } newer = {{.size = sizeof newer}, 1};
    meshwork_leaf_config config = {0};
    meshwork_leaf *leaf;

    FAILS(meshwork_leaf_start(folder, ticket, &config, &leaf), ARGUMENT);
    FAILS(meshwork_leaf_start(folder, ticket, &newer.config, &leaf), ARGUMENT);
    newer.later = 0;
    FAILS(meshwork_leaf_start(folder, NULL, &newer.config, &leaf), NOT_JOINED);
    FAILS(meshwork_leaf_start(folder, "meshwork-leaf:", NULL, &leaf), TICKET);

    config = (meshwork_leaf_config){.size = sizeof config, .proxy = "socks5://127.0.0.1"};
    FAILS(meshwork_leaf_start(folder, ticket, &config, &leaf), PROXY);
    assert(!leaf);
}

static void writes_through_views(meshwork_leaf *leaf) {
    meshwork_leaf *own, *lens, *focus;
    char seen[64] = "";
    int is_on;

    OK(meshwork_leaf_own(leaf, &own));
    OK(meshwork_leaf_map(own, "lens", &lens));
    OK(meshwork_leaf_map(lens, "focus", &focus));
    OK(meshwork_leaf_flag_set(lens, "open", 1));
    OK(meshwork_leaf_counter_add(focus, "steps", 3));
    assert(meshwork_leaf_change_number() > 1);

    OK(meshwork_leaf_flag_get(lens, "open", &is_on));
    OK(meshwork_leaf_keys(lens, "", append, seen));
    assert(is_on == 1 && !strcmp(seen, "focusopen"));
    HAS(meshwork_leaf_values(focus, "steps", &text), "[{\"kind\":\"counter\",\"value\":3}]");
    HAS(meshwork_leaf_values(focus, "none", &text), "[]");
    HAS(meshwork_leaf_values(leaf, "fleet/{id}/lens", &text), "[{\"kind\":\"map\"");
    FAILS(meshwork_leaf_download(own, "none", firmware, &is_on), ARGUMENT);

    meshwork_leaf_close(own);
    meshwork_leaf_close(lens);
    meshwork_leaf_close(focus);
}

static void writes_any_kind(meshwork_leaf *leaf) {
    const char *key = "fleet/{id}/peak";
    static char large[200000];
    char seen[8] = "";
    size_t length;

    OK(meshwork_leaf_apply(leaf, key, "[{\"op\":\"max\",\"number\":7},{\"op\":\"max\",\"number\":2}]"));
    HAS(meshwork_leaf_values(leaf, key, &text), "[{\"kind\":\"max\",\"value\":7}]");
    FAILS(meshwork_leaf_apply(leaf, key, "[{\"op\":\"max\"}]"), ARGUMENT);
    FAILS(meshwork_leaf_apply(leaf, key, "[{\"op\":\"max\",\"number\":1,\"x\":1}]"), ARGUMENT);
    FAILS(meshwork_leaf_apply(leaf, key, "[7]"), ARGUMENT);
    FAILS(meshwork_leaf_apply(leaf, key, "[]"), UNSUPPORTED);
    FAILS(meshwork_leaf_counter_add(leaf, key, 1), APPLY);
    FAILS(meshwork_leaf_put(leaf, "other/key", "", 0), NOT_ALLOWED);
    FAILS(meshwork_leaf_put(leaf, "fleet/{id}/large", large, sizeof large), QUEUE_FULL);

    OK(meshwork_leaf_apply(leaf, "fleet/{id}/list", "[{\"op\":\"insert_after\",\"value\":{\"base64\":\"/w==\"}}]"));
    OK(meshwork_leaf_list_length(leaf, "fleet/{id}/list", &length));
    OK(meshwork_leaf_list_each(leaf, "fleet/{id}/list", append, seen));
    OK(meshwork_leaf_put(leaf, "fleet/{id}/mode", "day", 3));
    OK(meshwork_leaf_siblings(leaf, "fleet/{id}/mode", append, seen));
    assert(length == 1 && !strcmp(seen, "\xff" "day"));

    OK(meshwork_leaf_custom_merge(leaf, "fleet/{id}/level", 9, "5", 1));
    OK(meshwork_leaf_custom_merge(leaf, "fleet/{id}/level", 9, "3", 1));
    FAILS(meshwork_leaf_custom_merge(leaf, "fleet/{id}/level", 9, "33", 2), APPLY);
    HAS(meshwork_leaf_custom_get(leaf, "fleet/{id}/level", 9, (void **)&text, NULL), "5");
}

static int adds_and_forks(meshwork_leaf *scope, void *child) {
    int result = meshwork_leaf_counter_add(scope, "fleet/{id}/shots", 1);
    *(pid_t *)child = fork();
    return result;
}

static void commits_only_in_the_parent(meshwork_leaf *leaf) {
    pid_t child;
    int status, result = meshwork_leaf_transaction(leaf, adds_and_forks, &child);

    if (child == 0)
        _exit(result != MESHWORK_FAILED || meshwork_error_kind() != MESHWORK_ERROR_FORKED);
    OK(result);
    assert(waitpid(child, &status, 0) == child && status == 0);
}

static void queues_files_and_readings(meshwork_leaf *leaf) {
    uint64_t sent_bytes, bytes, readings;

    OK(meshwork_leaf_append(leaf, "fleet/{id}/air", "1"));
    OK(meshwork_leaf_log_waiting(leaf, "fleet/{id}/air", &readings));
    assert(readings == 1);
    HAS(meshwork_leaf_status_json(leaf, &text), "\"readings_waiting\":1");
    HAS(meshwork_leaf_labels(leaf, &text), "{}");
    OK(meshwork_leaf_replica(leaf, &text));
    assert(strlen(text) == 16);
    meshwork_free(text);

    OK(meshwork_leaf_upload_bytes(leaf, "fleet/{id}/blurred", "12345", 5));
    FAILS(meshwork_leaf_upload_bytes(leaf, "photos/sharp", "123456", 6), UPLOADS_FULL);
    HAS(meshwork_leaf_uploads(leaf, &text), "\"sent_bytes\":0");
    OK(meshwork_leaf_upload_progress(leaf, "fleet/{id}/blurred", &sent_bytes, &bytes));
    assert(sent_bytes == 0 && bytes == 5);

    OK(meshwork_leaf_cancel_upload(leaf, "fleet/{id}/blurred"));
    assert(meshwork_leaf_cancel_upload(leaf, "fleet/{id}/blurred") == MESHWORK_NOTHING);
    assert(meshwork_leaf_upload_progress(leaf, "fleet/{id}/blurred", &sent_bytes, &bytes) == MESHWORK_NOTHING);
    OK(meshwork_leaf_upload_bytes(leaf, "photos/sharp", "123456", 6));
}

static void *awaits_a_change(void *watch) {
    char *key;
    FAILS(meshwork_leaf_watch_change(watch, 600000, &key, NULL, NULL, NULL), CLOSED);
    return NULL;
}

static void *awaits_a_sync(void *leaf) {
    FAILS(meshwork_leaf_sync(leaf, 600000), CLOSED);
    return NULL;
}

static void ends_waiting_calls(meshwork_leaf *leaf) {
    meshwork_leaf_changes *watch;
    meshwork_leaf_job *job;
    pthread_t watching, syncing;

    /* Downloads run one after the other, so the second one ends only if the first was cancelled. */
    OK(meshwork_leaf_download_begin(leaf, "firmware/2.bin", firmware, 600000, &job));
    assert(meshwork_leaf_job_wait(job, 200) == MESHWORK_NOTHING);
    meshwork_leaf_job_end(job);
    OK(meshwork_leaf_download_begin(leaf, "firmware/2.bin", firmware, 1, &job));
    FAILS(meshwork_leaf_job_wait(job, 60000), NOT_DOWNLOADED);
    meshwork_leaf_job_end(job);

    OK(meshwork_leaf_watch(leaf, "firmware/", &watch));
    OK(meshwork_leaf_sync_begin(leaf, UINT64_MAX, &job));
    pthread_create(&watching, NULL, awaits_a_change, watch);
    pthread_create(&syncing, NULL, awaits_a_sync, leaf);
    assert(meshwork_leaf_job_wait(job, 200) == MESHWORK_NOTHING);

    FAILS(meshwork_leaf_shutdown_within(leaf, 0), NOT_SYNCED);
    pthread_join(watching, NULL);
    pthread_join(syncing, NULL);
    FAILS(meshwork_leaf_id(leaf, &text), CLOSED);
    meshwork_leaf_close(leaf);
    FAILS(meshwork_leaf_job_wait(job, 60000), CLOSED);
    meshwork_leaf_job_end(job);
    meshwork_leaf_watch_end(watch);
}

static void finish(meshwork_leaf_job *job, meshwork_leaf_progress *progress) {
    int result;

    while ((result = meshwork_leaf_job_wait(job, 1)) == MESHWORK_NOTHING)
        continue;
    OK(result);
    OK(meshwork_leaf_job_progress(job, progress));
    meshwork_leaf_job_end(job);
}

static void syncs_in_slices(void) {
    meshwork_leaf *leaf;
    meshwork_leaf_changes *watch;
    meshwork_leaf_job *job;
    meshwork_leaf_progress progress;
    char *key;
    void *value;
    size_t size;

    OK(meshwork_leaf_start(folder, NULL, NULL, &leaf));
    OK(meshwork_leaf_download_begin(leaf, "firmware/2.bin", firmware, 0, &job));
    finish(job, &progress);
    assert(progress.is_new && progress.bytes == 300000 && progress.file_bytes == 300000);

    OK(meshwork_leaf_upload(leaf, "photos/copy", firmware));
    OK(meshwork_leaf_sync_begin(leaf, 60000, &job));
    finish(job, &progress);
    HAS(meshwork_leaf_uploads(leaf, &text), "[]");
    HAS(meshwork_leaf_refusals(leaf, &text), "[]");

    OK(meshwork_leaf_watch(leaf, "fleet/{id}/mode", &watch));
    HAS(meshwork_leaf_watch_change(watch, 0, &key, &value, &size, &text), "\"value\":\"day\"");
    assert(strstr(key, "/mode") && size == 3 && !strcmp(value, "day"));
    meshwork_free(key), meshwork_free(value);
    OK(meshwork_leaf_delete(leaf, "fleet/{id}/mode"));
    HAS(meshwork_leaf_watch_change(watch, 0, &key, &value, &size, &text), "[]");
    assert(!value && size == 0);
    meshwork_free(key);

    meshwork_leaf_watch_end(watch);
    meshwork_leaf_close(leaf);
}

/* The leaf has lost its right to write. */
static void reports_a_refusal(void) {
    meshwork_leaf *leaf;
    const char *nowhere[] = {"127.0.0.1:0", NULL};
    meshwork_leaf_config offline = {.size = sizeof offline, .addresses = nowhere};

    OK(meshwork_leaf_start(folder, NULL, &offline, &leaf));
    OK(meshwork_leaf_apply(leaf, "fleet/{id}/peak", "[{\"op\":\"max\",\"number\":8}]"));
    FAILS(meshwork_leaf_close(leaf), NOT_SYNCED);
    assert(strstr(meshwork_error(), "(1 change)"));

    OK(meshwork_leaf_start(folder, NULL, NULL, &leaf));
    FAILS(meshwork_leaf_sync(leaf, 60000), REFUSED);
    HAS(meshwork_leaf_refusals(leaf, &text), "\"code\":\"not_allowed\"");
    HAS(meshwork_leaf_refusals(leaf, &text), "\"number\":8");
    FAILS(meshwork_leaf_close(leaf), REFUSED);
}

int main(int count, char **arguments) {
    int calls = 0;
    const char *nowhere[] = {"127.0.0.1:0", NULL};
    meshwork_leaf_merge_function merge = {9, greater, &calls};
    meshwork_leaf_config offline = {.size = sizeof offline, .addresses = nowhere, .merges = &merge, .merges_count = 1, .queue_bytes = 100000, .uploads_bytes = 10};
    meshwork_leaf *leaf, *second;

    assert(count >= 4);
    folder = arguments[1], ticket = arguments[2], firmware = arguments[3];
    if (count == 5)
        return reports_a_refusal(), 0;

    checks_its_options();
    OK(meshwork_leaf_start(folder, ticket, &offline, &leaf));
    FAILS(meshwork_leaf_start(folder, ticket, &offline, &second), IN_USE);
    writes_through_views(leaf);
    writes_any_kind(leaf);
    commits_only_in_the_parent(leaf);
    queues_files_and_readings(leaf);
    ends_waiting_calls(leaf);
    assert(calls > 0);

    syncs_in_slices();
    return 0;
}
