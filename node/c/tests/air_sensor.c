/* A device that records more readings than its budget holds, and then fetches its firmware. */
#include <stdio.h>

#include "meshwork_leaf.h"

int main(int count, char **arguments) {
    meshwork_leaf_options options = {"air-1", NULL, 65536, 1};
    meshwork_leaf_state state;
    meshwork_leaf *leaf;
    char reading[600], *name;
    int number, is_new, again;

    if (count != 4)
        return fprintf(stderr, "usage: air_sensor FOLDER TICKET FIRMWARE\n"), 2;
    if (meshwork_leaf_open_with(arguments[1], arguments[2], &options, &leaf))
        return fprintf(stderr, "%s\n", meshwork_error()), 1;
    for (number = 1; number <= 200; number++) {
        snprintf(reading, sizeof reading, "[%500d]", number);
        if (meshwork_leaf_append(leaf, "readings/{name}/air", reading))
            return fprintf(stderr, "%s\n", meshwork_error()), 1;
    }
    if (meshwork_leaf_append(leaf, "readings/{name}/air", "{broken") != MESHWORK_INVALID ||
        meshwork_leaf_move_log(leaf, "readings/{name}/air", "readings/other/air") != MESHWORK_FAILED ||
        meshwork_leaf_refused_logs(leaf, NULL, NULL) != MESHWORK_INVALID ||
        meshwork_leaf_sync(leaf, 30000) || meshwork_leaf_discard(leaf, "readings/{name}/air") ||
        meshwork_leaf_status(leaf, &state) || meshwork_leaf_label(leaf, "name", &name) ||
        meshwork_leaf_download(leaf, "firmware/none", arguments[3], &is_new) != MESHWORK_NOTHING ||
        meshwork_leaf_download(leaf, "firmware/2.bin", arguments[3], &is_new) ||
        meshwork_leaf_download(leaf, "firmware/2.bin", arguments[3], &again))
        return fprintf(stderr, "%s\n", meshwork_error()), 1;
    printf("%s: %d waiting, downloads %d %d\n", name, (int)state.readings_waiting, is_new, again);
    meshwork_free(name);
    meshwork_leaf_close(leaf);
    return 0;
}
