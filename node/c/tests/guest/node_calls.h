/* The part of host.c for a node. */
static meshwork_node *node;
static meshwork_watch *watch;

static int open_handles(const char *folder) {
    int result = meshwork_open(folder, "home", getenv("ADDRESS"), &node);
    return result ? result : meshwork_watch_open(node, "fleet/", &watch);
}

static void close_handles(void) {
    meshwork_stop(node);
    meshwork_watch_close(watch);
    node = NULL, watch = NULL;
}

static int write_key(const char *key) { return meshwork_put(node, key, "1", 1); }
static int sync_writes(void) { return meshwork_synced(node, 60000); }
static int count_keys(int *number) { return meshwork_keys(node, "fleet/", count, number); }

static int try_all_calls(void) {
    const char *key = "fleet/child";
    meshwork_watch *other;
    char *text;
    void *value;
    int64_t sum;
    int number = 0;

    REFUSED(meshwork_invite(node, 60, &text));
    REFUSED(meshwork_put(node, key, "1", 1));
    REFUSED(meshwork_get(node, key, &value, NULL));
    REFUSED(meshwork_update(node, key, "{}"));
    REFUSED(meshwork_merge(node, key, "{}"));
    REFUSED(meshwork_delete(node, key));
    REFUSED(meshwork_counter_add(node, key, 1));
    REFUSED(meshwork_counter_get(node, key, &sum));
    REFUSED(meshwork_set_add(node, key, "1", 1));
    REFUSED(meshwork_set_remove(node, key, "1", 1));
    REFUSED(meshwork_set_each(node, key, count, &number));
    REFUSED(meshwork_list_push(node, key, "1", 1));
    REFUSED(meshwork_list_take(node, key, &value, NULL));
    REFUSED(meshwork_list_each(node, key, count, &number));
    REFUSED(meshwork_keys(node, key, count, &number));
    REFUSED(meshwork_keep(node, key));
    REFUSED(meshwork_synced(node, 10));
    REFUSED(meshwork_watch_open(node, key, &other));
    REFUSED(meshwork_watch_next(watch, 10, &text));
    return MESHWORK_FAILED;
}
