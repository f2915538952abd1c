/* The part of host.c for a leaf. */
static meshwork_leaf *leaf;
static meshwork_leaf_changes *watch;
static meshwork_leaf_job *job;

static int open_handles(const char *folder) {
    const char *addresses[] = {getenv("ADDRESS"), NULL};
    meshwork_leaf_config config = {.size = sizeof config, .addresses = addresses};

    int result = meshwork_leaf_start(folder, getenv("TICKET"), &config, &leaf);
    result = result ? result : meshwork_leaf_watch(leaf, "fleet/", &watch);
    return result ? result : meshwork_leaf_sync_begin(leaf, 0, &job);
}

static void close_handles(void) {
    meshwork_leaf_shutdown_within(leaf, 0);
    meshwork_leaf_shutdown(leaf);
    meshwork_leaf_close(leaf);
    meshwork_leaf_watch_end(watch);
    meshwork_leaf_job_end(job);
    leaf = NULL, watch = NULL, job = NULL;
}

static int write_key(const char *key) {
    int result = meshwork_leaf_put(leaf, key, "1", 1);
    return result ? result : meshwork_leaf_append(leaf, "readings/air", "1");
}

static int sync_writes(void) { return meshwork_leaf_sync(leaf, 60000); }
static int count_keys(int *number) { return meshwork_leaf_keys(leaf, "fleet/", count, number); }

static int try_all_calls(void) {
    const char *key = "fleet/child";
    char *text;

    REFUSED(meshwork_leaf_id(leaf, NULL));
    REFUSED(meshwork_leaf_label(leaf, key, NULL));
    REFUSED(meshwork_leaf_labels(leaf, NULL));
    REFUSED(meshwork_leaf_replica(leaf, NULL));
    REFUSED(meshwork_leaf_own(leaf, NULL));
    REFUSED(meshwork_leaf_map(leaf, key, NULL));
    REFUSED(meshwork_leaf_put(leaf, key, NULL, 0));
    REFUSED(meshwork_leaf_update(leaf, key, key));
    REFUSED(meshwork_leaf_merge(leaf, key, key));
    REFUSED(meshwork_leaf_get(leaf, key, NULL, NULL));
    REFUSED(meshwork_leaf_siblings(leaf, key, NULL, NULL));
    REFUSED(meshwork_leaf_delete(leaf, key));
    REFUSED(meshwork_leaf_counter_add(leaf, key, 0));
    REFUSED(meshwork_leaf_counter_get(leaf, key, NULL));
    REFUSED(meshwork_leaf_set_add(leaf, key, NULL, 0));
    REFUSED(meshwork_leaf_set_remove(leaf, key, NULL, 0));
    REFUSED(meshwork_leaf_set_each(leaf, key, NULL, NULL));
    REFUSED(meshwork_leaf_list_push(leaf, key, NULL, 0));
    REFUSED(meshwork_leaf_list_each(leaf, key, NULL, NULL));
    REFUSED(meshwork_leaf_list_length(leaf, key, NULL));
    REFUSED(meshwork_leaf_flag_set(leaf, key, 0));
    REFUSED(meshwork_leaf_flag_get(leaf, key, NULL));
    REFUSED(meshwork_leaf_keys(leaf, key, NULL, NULL));
    REFUSED(meshwork_leaf_custom_merge(leaf, key, 0, NULL, 0));
    REFUSED(meshwork_leaf_custom_get(leaf, key, 0, NULL, NULL));
    REFUSED(meshwork_leaf_apply(leaf, key, key));
    REFUSED(meshwork_leaf_values(leaf, key, NULL));
    REFUSED(meshwork_leaf_transaction(leaf, NULL, NULL));
    REFUSED(meshwork_leaf_transaction_of(leaf, 0, NULL));
    REFUSED(meshwork_leaf_append(leaf, key, key));
    REFUSED(meshwork_leaf_log_waiting(leaf, key, NULL));
    REFUSED(meshwork_leaf_refused_logs(leaf, NULL, NULL));
    REFUSED(meshwork_leaf_move_log(leaf, key, key));
    REFUSED(meshwork_leaf_discard(leaf, key));
    REFUSED(meshwork_leaf_download(leaf, key, key, NULL));
    REFUSED(meshwork_leaf_upload(leaf, key, key));
    REFUSED(meshwork_leaf_upload_bytes(leaf, key, NULL, 0));
    REFUSED(meshwork_leaf_uploads(leaf, NULL));
    REFUSED(meshwork_leaf_upload_progress(leaf, key, NULL, NULL));
    REFUSED(meshwork_leaf_cancel_upload(leaf, key));
    REFUSED(meshwork_leaf_status(leaf, NULL));
    REFUSED(meshwork_leaf_status_json(leaf, NULL));
    REFUSED(meshwork_leaf_is_connected(leaf, NULL));
    REFUSED(meshwork_leaf_sync(leaf, 0));
    REFUSED(meshwork_leaf_refused(leaf, NULL));
    REFUSED(meshwork_leaf_refusals(leaf, NULL));
    REFUSED(meshwork_leaf_dismiss(leaf, 0));
    REFUSED(meshwork_leaf_sync_begin(leaf, 0, NULL));
    REFUSED(meshwork_leaf_download_begin(leaf, key, key, 0, NULL));
    REFUSED(meshwork_leaf_job_wait(job, 0));
    REFUSED(meshwork_leaf_job_progress(job, NULL));
    REFUSED(meshwork_leaf_watch(leaf, key, NULL));
    REFUSED(meshwork_leaf_watch_next(watch, 0, &text));
    REFUSED(meshwork_leaf_watch_change(watch, 0, &text, NULL, NULL, NULL));
    return MESHWORK_FAILED;
}
