/* Encrypts the file of a leaf, which then opens only with the same key. */
#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "meshwork_leaf.h"

static void append(void *context, const void *element, size_t size) {
    assert(strlen(element) == size);
    strcat(context, element);
}

static int deletes_and_returns(meshwork_leaf *scope, void *result) {
    assert(meshwork_leaf_delete(scope, "config/tags") == MESHWORK_OK);
    return *(int *)result;
}

/* The first leaf has lost its right to write. A new one has the rights in the text of its ticket. */
static void keeps_a_record(const char *beside, const unsigned char *key, const char *ticket) {
    char folder[4096];
    meshwork_leaf *leaf;
    void *record;
    char seen[128] = "";
    int is_connected = -1;

    snprintf(folder, sizeof folder, "%s-record", beside);
    assert(meshwork_leaf_open_encrypted(folder, key, ticket, NULL, &leaf) == MESHWORK_OK);
    assert(meshwork_leaf_update(leaf, "fleet/{id}/door", "{\"lock\": {\"pins\": 5}}") == MESHWORK_OK);
    assert(meshwork_leaf_merge(leaf, "fleet/{id}/door", "{\"lock\": {\"shut\": true}}") == MESHWORK_OK);
    assert(meshwork_leaf_update(leaf, "fleet/{id}/door", "{") == MESHWORK_INVALID);
    meshwork_leaf_close(leaf);
    assert(meshwork_leaf_open_encrypted(folder, key, ticket, NULL, &leaf) == MESHWORK_OK);
    assert(meshwork_leaf_get(leaf, "fleet/{id}/door", &record, NULL) == MESHWORK_OK);
    assert(strcmp(record, "{\"lock\":{\"pins\":5,\"shut\":true}}") == 0);
    meshwork_free(record);
    assert(meshwork_leaf_set_add(leaf, "config/tags", "a", 1) == MESHWORK_OK);
    assert(meshwork_leaf_set_add(leaf, "config/tags", "\xff", 1) == MESHWORK_OK);
    assert(meshwork_leaf_set_remove(leaf, "config/tags", "a", 1) == MESHWORK_OK);
    assert(meshwork_leaf_list_push(leaf, "config/todo", "oil", 3) == MESHWORK_OK);
    assert(meshwork_leaf_transaction(leaf, deletes_and_returns, &(int){42}) == 42);
    assert(meshwork_leaf_set_each(leaf, "config/tags", append, seen) == MESHWORK_OK);
    assert(meshwork_leaf_list_each(leaf, "config/todo", append, seen) == MESHWORK_OK);
    assert(meshwork_leaf_keys(leaf, "config/t", append, seen) == MESHWORK_OK);
    assert(strcmp(seen, "\xffoilconfig/tagsconfig/todo") == 0);
    assert(meshwork_leaf_is_connected(leaf, &is_connected) == MESHWORK_OK && is_connected == 0);
    meshwork_leaf_close(leaf);
}

int main(int count, char **arguments) {
    const unsigned char key[32] = {7}, other[32] = {8};
    meshwork_leaf *leaf;
    int64_t openings;

    assert(count == 3);
    const char *folder = arguments[1], *ticket = arguments[2];
    assert(meshwork_leaf_open_encrypted(folder, NULL, ticket, NULL, &leaf) == MESHWORK_INVALID && !leaf);
    assert(meshwork_leaf_open_encrypted(folder, key, ticket, NULL, &leaf) == MESHWORK_OK);
    meshwork_leaf_close(leaf);
    assert(meshwork_leaf_open(folder, ticket, NULL, &leaf) != MESHWORK_OK);
    assert(meshwork_leaf_open_encrypted(folder, other, ticket, NULL, &leaf) != MESHWORK_OK);
    assert(meshwork_leaf_open_encrypted(folder, key, ticket, NULL, &leaf) == MESHWORK_OK);
    assert(meshwork_leaf_counter_get(leaf, "fleet/{id}/door-openings", &openings) == MESHWORK_OK && openings == 1);
    meshwork_leaf_close(leaf);
    keeps_a_record(folder, key, ticket);
    return 0;
}
