/* Encrypts the file of a leaf, which then opens only with the same key. */
#include <assert.h>

#include "meshwork_leaf.h"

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
    return 0;
}
