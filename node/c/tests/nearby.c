/* Two nodes find each other at new addresses. Run this in a network namespace of its own. */
#include <stdio.h>
#include <stdlib.h>

#include "meshwork.h"

static void must(int result)
{
    if (result != MESHWORK_OK) {
        fprintf(stderr, "%d, %s\n", result, meshwork_error());
        exit(1);
    }
}

static void sell_and_stop(meshwork_node *a, meshwork_node *b)
{
    int64_t total;

    must(meshwork_counter_add(b, "shops/3/sold", 1));
    must(meshwork_synced(b, 30000));
    must(meshwork_counter_get(a, "shops/3/sold", &total));
    printf("%d\n", (int)total);
    meshwork_stop(a);
    meshwork_stop(b);
}

int main(int count, char **folders)
{
    const unsigned char key[32] = {7};
    meshwork_options first = {"10.77.0.1:7001", NULL, 1}, second = {"10.77.0.1:7002", key, 1};
    meshwork_node *a, *b;
    char *ticket;

    if (count != 3) {
        return 2;
    }
    must(meshwork_open_with(folders[1], "shop", &first, &a));
    must(meshwork_invite(a, 600, &ticket));
    must(meshwork_join_with(folders[2], ticket, "second", &second, &b));
    meshwork_free(ticket);
    must(meshwork_keep(a, "shops/"));
    must(meshwork_keep(b, "shops/3/"));
    sell_and_stop(a, b);

    first.listen = "10.77.0.1:7003";
    second.listen = "10.77.0.1:7004";
    must(meshwork_open_with(folders[1], "shop", &first, &a));
    must(meshwork_open_with(folders[2], "shop", &second, &b));
    sell_and_stop(a, b);
    return 0;
}
