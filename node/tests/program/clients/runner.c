/* The runners of a member and of a leaf in C. `processes.rs` describes the protocol. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "meshwork_leaf.h"

static meshwork_node *node;
static meshwork_leaf *leaf;
static char fetched[4096];

#define IS(name) (strcmp(call, #name) == 0)
#define CALL(name, ...) (node ? meshwork_##name(node, __VA_ARGS__) : meshwork_leaf_##name(leaf, __VA_ARGS__))

static void say(void *unused, const void *word, size_t size) {
    printf("%zu\n", size);
    fwrite(word, 1, size, stdout);
}

static int add_to_both(meshwork_leaf *scope, void *context) {
    const char **keys = context;
    int result = meshwork_leaf_counter_add(scope, keys[0], 1);
    return result ? result : meshwork_leaf_counter_add(scope, keys[1], 1);
}

static int get_file(const char *key) {
    static char content[100000];
    int is_new;
    int result = meshwork_leaf_download(leaf, key, fetched, &is_new);
    if (result) return result;

    FILE *file = fopen(fetched, "rb");
    say(NULL, content, fread(content, 1, sizeof content, file));
    return fclose(file);
}

/* Keeps the higher of two digits. */
static int higher(void *unused, const void *mine, size_t mine_size, const void *theirs, size_t theirs_size, meshwork_leaf_joined *joined) {
    const char *a = mine, *b = theirs;
    if (mine_size != 1 || theirs_size != 1 || *a < '0' || *a > '9' || *b < '0' || *b > '9') return MESHWORK_INVALID;
    return meshwork_leaf_joined_set(joined, *a > *b ? a : b, 1);
}

/* Writes a field of a map, or reads it if there is no value. */
static int visit_field(const char *key, const char *name, const char *written, size_t size) {
    meshwork_leaf *map;
    void *value = NULL;
    int result = meshwork_leaf_map(leaf, key, &map);

    if (!result && written) result = meshwork_leaf_put(map, name, written, size);
    if (!result && !written && !(result = meshwork_leaf_get(map, name, &value, &size))) say(NULL, value, size);
    meshwork_free(value);
    meshwork_leaf_close(map);
    return result;
}

/* The calls that a member in C lacks. `last` is the last word, and has `size` bytes. */
static int run_on_leaf(const char *call, const char *key, const char *word, const char *last, size_t size) {
    char operations[1024], *text = NULL;
    int is_on, result = 0;

    if (IS(flag_set)) return meshwork_leaf_flag_set(leaf, key, !strcmp(word, "true"));
    if (IS(map_put)) return visit_field(key, word, last, size);
    if (IS(get_field)) return visit_field(key, word, NULL, 0);
    if (IS(highest)) return meshwork_leaf_custom_merge(leaf, key, 1, word, size);

    if (IS(apply)) {
        snprintf(operations, sizeof operations, "[%s]", word);
        result = meshwork_leaf_apply(leaf, key, operations);
    } else if (IS(get_flag)) {
        if (!(result = meshwork_leaf_flag_get(leaf, key, &is_on))) say(NULL, is_on ? "true" : "false", is_on ? 4 : 5);
    } else if (IS(get_highest)) {
        if (!(result = meshwork_leaf_custom_get(leaf, key, 1, (void **)&text, &size))) say(NULL, text, size);
    } else if (IS(get_values)) {
        /* The table shows the values without the brackets of their array. */
        if (!(result = meshwork_leaf_values(leaf, key, &text))) say(NULL, text + 1, strlen(text) - 2);
    } else {
        say(NULL, "!lacks", 6);
    }
    meshwork_free(text);
    return result;
}

static int run(const char *call, const char *key, const char *word, const char *last, size_t size) {
    void *value = NULL;
    int64_t sum;
    char digits[24];
    int result = 0;
    if (IS(put)) return CALL(put, key, word, size);
    if (IS(delete)) return CALL(delete, key);
    if (IS(update)) return CALL(update, key, word);
    if (IS(merge)) return CALL(merge, key, word);
    if (IS(counter_add)) return CALL(counter_add, key, atoll(word));
    if (IS(set_add)) return CALL(set_add, key, word, size);
    if (IS(set_remove)) return CALL(set_remove, key, word, size);
    if (IS(list_push)) return CALL(list_push, key, word, size);
    if (IS(get_set)) return CALL(set_each, key, say, NULL);
    if (IS(get_list)) return CALL(list_each, key, say, NULL);
    if (IS(get_keys)) return CALL(keys, key, say, NULL);
    if (IS(log_append) && leaf) return meshwork_leaf_append(leaf, key, word);
    if (IS(add_together) && leaf) return meshwork_leaf_transaction(leaf, add_to_both, (const char *[]){key, word});
    if (IS(synced)) return node ? meshwork_synced(node, 20000) : meshwork_leaf_sync(leaf, 20000);
    if (IS(get_file) && leaf) return get_file(key);
    if (IS(put_file) && leaf) {
        if (!(result = meshwork_leaf_upload_bytes(leaf, key, word, size))) result = meshwork_leaf_sync(leaf, 20000);
    } else if (IS(list_take) && node) {
        result = meshwork_list_take(node, key, &value, NULL);
    } else if (IS(get)) {
        if (!(result = CALL(get, key, &value, &size))) say(NULL, value, size);
    } else if (IS(get_counter)) {
        if (!(result = CALL(counter_get, key, &sum))) say(NULL, digits, sprintf(digits, "%" PRId64, sum));
    } else if (leaf) {
        result = run_on_leaf(call, key, word, last, size);
    } else {
        say(NULL, "!lacks", 6);
    }
    meshwork_free(value);
    return result;
}

int main(int count, char **given) {
    meshwork_leaf_merge_function merge = {1, higher, NULL};
    meshwork_leaf_config config = {.size = sizeof config, .merges = &merge, .merges_count = 1};
    if (strcmp(given[1], "c") ? meshwork_leaf_start(given[2], given[3], &config, &leaf)
                              : meshwork_join(given[2], given[3], "c", "127.0.0.1:0", &node))
        return fprintf(stderr, "%s\n", meshwork_error()), 1;
    snprintf(fetched, sizeof fetched, "%s.fetched", given[2]);
    for (;;) {
        char line[24], *words[8] = {0};
        size_t size = 0;
        puts("-1");
        fflush(stdout);
        for (count = 0; count < 8 && fgets(line, sizeof line, stdin) && *line != '-'; count++) {
            size = atol(line);
            if (fread(words[count] = calloc(size + 1, 1), 1, size, stdin) != size) return 1;
        }
        if (count < 2) return 0;
        int result = run(words[0], words[1], words[2], words[count - 1], size);
        if (result) say(NULL, line, sprintf(line, "!%d", result));
        while (count) free(words[--count]);
    }
}
