/* A device that wakes up, counts an opening of its door, syncs, and prints its settings. */
#include <stdio.h>

#include "meshwork_leaf.h"

int main(int count, char **arguments) {
    meshwork_leaf *leaf;
    meshwork_leaf_changes *settings;
    meshwork_leaf_refusal refused;
    char *key;
    void *value;
    size_t size;
    int64_t openings;

    if (count != 3)
        return fprintf(stderr, "usage: door_sensor FOLDER TICKET\n"), 2;
    if (meshwork_leaf_open(arguments[1], arguments[2], NULL, &leaf) ||
        meshwork_leaf_counter_add(leaf, "fleet/{id}/door-openings", 1) ||
        meshwork_leaf_watch(leaf, "config/", &settings))
        return fprintf(stderr, "%s\n", meshwork_error()), 1;
    if (meshwork_leaf_sync(leaf, 30000))
        fprintf(stderr, "%s\n", meshwork_error());

    while (meshwork_leaf_refused(leaf, &refused) == MESHWORK_OK) {
        printf("refused %lld: %s\n", (long long)refused.amount, refused.reason);
        meshwork_leaf_dismiss(leaf, refused.number);
        meshwork_free(refused.key), meshwork_free(refused.reason), meshwork_free(refused.value);
    }
    for (; meshwork_leaf_watch_next(settings, 0, &key) == MESHWORK_OK; meshwork_free(key))
        if (meshwork_leaf_get(leaf, key, &value, &size) == MESHWORK_OK)
            printf("%s: %s\n", key, (char *)value), meshwork_free(value);
    if (meshwork_leaf_counter_get(leaf, "fleet/{id}/door-openings", &openings) == MESHWORK_OK)
        printf("%lld openings\n", (long long)openings);
    meshwork_leaf_watch_end(settings);
    meshwork_leaf_close(leaf);
    return 0;
}
