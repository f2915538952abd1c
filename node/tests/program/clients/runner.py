"""The runners of the command line, HTTP and Python. `processes.rs` describes the protocol."""

import json
import os
import subprocess
import sys
from collections.abc import Callable
from http.client import HTTPConnection
from typing import Any
from urllib.parse import quote

Calls = dict[str, Callable[..., Any]]
client, place, secret = sys.argv[1:]


class Refusal(Exception):
    """An error code or an exit code."""


def logged(page: Any) -> list[str]:
    return [json.dumps(it["value"], separators=(",", ":")) for it in page["entries"]]


def command() -> Calls:
    def run(*words: Any, given: bytes = b"") -> bytes:
        typed = [os.environ["MESHWORK_PROGRAM"], *words]
        done = subprocess.run(typed, input=given, capture_output=True, check=False)
        if done.returncode:
            raise Refusal(done.returncode)
        return done.stdout

    return {
        "put": lambda key, value: run("put", key, "-", given=value),
        "delete": lambda key: run("del", key),
        "update": lambda *words: run("update", *words),
        "merge": lambda *words: run("update", *words, "--merge"),
        "apply": lambda *words: run("op", *words),
        "apply_json": lambda *words: run("op", *words),
        "counter_add": lambda *words: run("incr", *words),
        "set_add": lambda *words: run("set", "add", *words),
        "set_remove": lambda *words: run("set", "rm", *words),
        "list_push": lambda *words: run("list", "add", *words),
        "list_take": lambda key: run("list", "take", key),
        "list_remove": lambda *words: run("list", "rm", *words),
        "flag_set": lambda key, on: run("flag", "on" if on == b"true" else "off", key),
        "map_put": lambda *words: run("map", "set", *words),
        "text_append": lambda key, text: run("doc", "edit", key, "--append", text),
        "log_append": lambda *words: run("log", "append", *words),
        "get_log": lambda key: [it.split()[-1] for it in run("log", "read", key).splitlines()],
        "synced": lambda prefix: run("sync", prefix, "--wait", "20s"),
        "get": lambda key: run("get", key),
        "get_counter": lambda key: int(run("get", key)),
        "get_set": lambda key: run("set", "show", key).splitlines(),
        "get_list": lambda key: run("list", "show", key).splitlines(),
        "get_flag": lambda key: run("flag", "show", key) == b"on\n",
        "get_field": lambda *words: run("map", "get", *words),
        "get_text": lambda key: run("doc", "cat", key),
        "get_values": lambda key: json.loads(run("get", key, "--json"))["values"],
        "get_keys": lambda prefix: run("ls", prefix).splitlines(),
    }


def http() -> Calls:
    def send(method: str, key: str, body: bytes = b"", route: str = "keys/{}") -> bytes:
        node = HTTPConnection(place.removeprefix("http://"), timeout=60)
        path = "/v1/" + route.format(quote(key))
        node.request(method, path, body, {"Authorization": f"Bearer {secret}"})
        answer = node.getresponse()
        if answer.status >= 400:
            raise Refusal(json.load(answer)["error"]["code"])
        return answer.read()

    def get(key: str, route: str = "keys/{}") -> Any:
        return json.loads(send("GET", key, route=route))

    def post(key: str, route: str = "keys/{}", **fields: Any) -> None:
        send("POST", key, json.dumps(fields, default=bytes.decode).encode(), route)

    def read(key: str, kind: str) -> Any:
        [found] = get(key)["values"]
        if found["kind"] != kind:
            raise Refusal("wrong_kind")
        return found["value"]

    def present(key: str, kind: str) -> Any:
        try:
            return read(key, kind)
        except Refusal:
            return []

    def push(key: str, value: bytes) -> None:
        last = [{}, *present(key, "sequence")][-1].get("element")
        post(key, op="insert_after", after=last, value=value)

    def append(key: str, text: bytes) -> None:
        end = len(present(key, "document"))
        post(key, "docs/{}", splices=[{"at": end, "insert": text}])

    def synced(prefix: str) -> None:
        if not get(prefix, "sync?prefix={}&timeout_ms=20000")["synced"]:
            raise Refusal("timeout")

    return {
        "put": lambda *words: send("PUT", *words),
        "delete": lambda key: send("DELETE", key),
        "update": lambda *words: send("PATCH", *words),
        "merge": lambda key, patch: send("PATCH", key, patch, "keys/{}?merge=1"),
        "apply": lambda *words: send("POST", *words),
        "apply_json": lambda *words: send("POST", *words),
        "counter_add": lambda key, amount: post(key, op="add", amount=int(amount)),
        "set_add": lambda key, element: post(key, op="insert", element=element),
        "set_remove": lambda key, element: post(key, op="remove", element=element),
        "list_push": push,
        "list_take": lambda key: post(key, op="take"),
        "flag_set": lambda key, on: post(key, op="enable" if on == b"true" else "disable"),
        "map_put": lambda key, name, it: post(
            key, op="field", name=name, kind="register", then={"op": "put", "value": it}
        ),
        "text_append": append,
        "put_file": lambda key, content: send("PUT", key, content, "files/{}"),
        "get_file": lambda key: send("GET", key, route="files/{}"),
        "log_append": lambda key, entry: send("POST", key, entry, "logs/{}"),
        "get_log": lambda key: logged(get(key, "logs/{}")),
        "synced": synced,
        "get": lambda key: send("GET", key, route="keys/{}?raw=1"),
        "get_counter": lambda key: read(key, "counter"),
        "get_set": lambda key: read(key, "set"),
        "get_list": lambda key: [it["value"] for it in read(key, "sequence")],
        "get_flag": lambda key: read(key, "flag"),
        "get_field": lambda key, name: read(key, "map").get(name.decode(), {}).get("value"),
        "get_text": lambda key: get(key, "docs/{}")["text"],
        "get_values": lambda key: get(key)["values"],
        "get_keys": lambda prefix: get(prefix, "names?prefix={}")["names"],
    }


def python() -> Calls:
    import meshwork

    node = meshwork.join(place, secret, name=client, listen="127.0.0.1:0")
    same = ["put", "get", "delete", "set_add", "set_remove", "list_push", "list_take"]
    return {name: getattr(node, name) for name in same} | {
        "update": lambda key, fields: node.update(key, json.loads(fields)),
        "merge": lambda key, patch: node.merge(key, json.loads(patch)),
        "counter_add": lambda key, amount: node.counter_add(key, int(amount)),
        "log_append": lambda key, entry: node.log_append(key, json.loads(entry)),
        "get_log": lambda key: logged(node.log_read(key)),
        "synced": lambda _prefix: node.synced(),
        "highest": lambda key, digit: node.custom(key, 1, max).merge(int(digit)),
        "get_highest": lambda key: node.custom(key, 1, max).get(),
        "get_counter": node.counter_get,
        "get_set": lambda key: sorted(node.set_get(key)),
        "get_list": node.list_get,
        "get_keys": node.keys,
    }


def answer(name: str, key: str, words: list[bytes]) -> Any:
    if name not in calls:
        return "!lacks"
    try:
        result = calls[name](key, *words)
    except Refusal as code:
        return f"!{code}"
    except (RuntimeError, ValueError, OSError) as error:
        return f"!{type(error).__name__}"
    if not name.startswith("get"):
        return []
    return "!not_found" if result is None else result


calls = {"command": command, "http": http, "python": python}[client]()
source, out = sys.stdin.buffer, sys.stdout.buffer
result: Any = []
while True:
    for item in result if isinstance(result, list) else [result]:
        text = item if isinstance(item, (bytes, str)) else json.dumps(item)
        word = text.encode() if isinstance(text, str) else text
        out.write(b"%d\n%b" % (len(word), word))
    out.write(b"-1\n")
    out.flush()
    name, key, *words = [source.read(int(it)) for it in iter(source.readline, b"-1\n")]
    result = answer(name.decode(), key.decode(), words)
