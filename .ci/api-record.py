"""Records the documented API of a release. Run it as `.ci/api --record COMMIT`.

The folder .ci/released/COMMIT gets the assertions that the other records lack. It covers only the
items that the crates for applications export, so that the inner layers stay free to change.

A line of the record has three columns, separated by tabs: the name of an assertion, the features
that it needs, and Rust code that compiles as long as the assertion holds.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any
Features = frozenset[str]

RECORD = Path(".ci/released")
TARGET = Path(os.environ["CARGO_TARGET_DIR"])
PROGRAM = TARGET / "api/program"
FORMAT_VERSION = 57
# The crates that the manual tells applications to depend on. An item of another crate is recorded
# only if one of these exports it, and only under that path.
FOR_APPLICATIONS = {
    "meshwork",
    "meshwork-backup",
    "meshwork-crdt",
    "meshwork-laws",
    "meshwork-leaf",
    "meshwork-node",
    "meshwork-sim",
}
# These features add no public item, and their dependencies take long to build.
WITHOUT_ITEMS = {"meshwork.jemalloc", "meshwork-node.schemas", "meshwork-protocol.schemas", "meshwork-strong.schemas"}
# `doc(hidden)` is inherited like a feature. Assertions that need it are not recorded.
HIDDEN = "hidden"
# Stable Rust cannot name these traits, or a bound on them says nothing to callers.
IGNORED_TRAITS = {"Drop", "Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}
PRELUDE = set(
    "AsRef Box Clone Copy Default Eq Fn FnMut FnOnce From Future Into IntoIterator Iterator Option "
    "Ord PartialEq PartialOrd Send Sized String Sync TryFrom Unpin Vec".split()
)
# The crates that the record names besides ours and `std`.
DEPENDENCIES = "automerge bytes futures proptest serde serde_bytes serde_json subtle tokio toml".split()
# Rustdoc gives the module that defines a foreign item, which is often private. The first match
# gives the public module.
PUBLIC_MODULES = {
    r"core::result": "",
    r"(?:core|alloc|std)::(sync::atomic|sync::mpsc|\w+)": r"std::\1::",
    r"serde_core::(de|ser)": r"serde::\1::",
    r"futures_core::(\w+)": r"futures::\1::",
    r"serde_json::raw": "serde_json::value::",
    r"(automerge::(?:marks|transaction)|proptest::\w+|tokio::io|tokio::sync::\w+|toml::de)": r"\1::",
    r"(automerge(?!::exid)|bytes|serde_bytes|serde_json|subtle)\b": r"\1::",
}


class Unnameable(Exception):
    """An outside program has no name for a type or trait."""


@dataclass(eq=False)
class Item:
    """An item of rustdoc, with its shortest public path and the features that it needs."""

    crate: Crate
    name: str
    kind: str
    inner: Json
    json: Json
    needs: Features
    path: str = ""

    @property
    def is_public(self) -> bool:
        return self.json["visibility"] in ("public", "default")

    @property
    def is_exhaustive(self) -> bool:
        return "non_exhaustive" not in self.json["attrs"]

    @property
    def file(self) -> str:
        return self.json["span"]["filename"] if self.json["span"] else ""

    def children(self, key: str) -> list[Item]:
        return [self.crate.items[id] for id in self.inner[key]]

    def fields(self) -> list[Item]:
        shape, fields = tagged(self.inner["kind"])
        ids = fields if shape == "tuple" else fields["fields"] if fields else []
        return [self.crate.items[id] for id in ids]


@dataclass(frozen=True, order=True)
class Line:
    """An assertion. Only the compiler can tell whether a guess holds for the release."""

    name: str
    needs: str
    code: str
    is_guess: bool


def tagged(value: Json) -> tuple[str, Json]:
    """Splits a serialized enum into its variant and its content."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def angled(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return text and f"<{text}>"


class Crate:
    """The rustdoc JSON of a package. `defined` finds the items of all crates by path and kind."""

    def __init__(self, package: str, defined: dict[tuple[str, ...], Item]) -> None:
        doc = json.loads((TARGET / f"doc/{package.replace('-', '_')}.json").read_text())
        if doc["format_version"] != FORMAT_VERSION:
            sys.exit(f"Rustdoc writes format {doc['format_version']}. Adapt {__file__} to it.")
        self.package, self.defined = package, defined
        self.paths = {int(id): (*at["path"], at["kind"]) for id, at in doc["paths"].items()}
        self.items: dict[int, Item] = {}
        for raw in doc["index"].values():
            cfg = " ".join(str(attr) for attr in raw["attrs"] if "CfgTrace" in str(attr))
            features = re.findall(r'"feature", value: Some\("(.*?)"', cfg)
            needs = frozenset(f"{package}.{feature}" for feature in features)
            if any("doc(hidden)" in str(attr) for attr in raw["attrs"]):
                needs |= {HIDDEN}
            item = Item(self, raw["name"], *tagged(raw["inner"]), raw, needs)
            self.items[raw["id"]] = item
            if raw["crate_id"] == 0 and raw["id"] in self.paths:
                defined[self.paths[raw["id"]]] = item
        self.root = self.items[doc["root"]]
        # Modules do not list their `impl` blocks, so those take the features of their file.
        files: dict[str, Features] = {}
        modules = [self.root]
        for module in modules:
            files.setdefault(module.file, module.needs)
            for child in module.children("items"):
                child.needs |= module.needs
                if child.kind == "module":
                    modules.append(child)
        for item in self.items.values():
            item.needs |= files.get(item.file, frozenset())

    def find(self, id: int) -> Item | None:
        """Returns the definition of an item, if it is in a recorded crate."""
        return self.defined.get(self.paths[id]) if id in self.paths else self.items.get(id)

    def exports(self) -> Iterator[tuple[str, Item, Features]]:
        """Yields every public path, shortest first."""
        modules = [(self.root.name, self.root, self.root.needs)]
        for prefix, module, outer in modules:
            for (name, _), (item, needs) in sorted(members(module).items()):
                export = (f"{prefix}::{name}", item, outer | needs)
                yield export
                if item.kind == "module":
                    modules.append(export)

    def promised(self) -> Iterator[tuple[str, Item, Features]]:
        """Yields the public paths that applications may use. An inner layer has none."""
        if self.package in FOR_APPLICATIONS:
            yield from self.exports()


def members(module: Item) -> dict[tuple[str, bool], tuple[Item, Features]]:
    """Returns the public members of a module, by name and namespace."""
    named, globbed = {}, {}
    for child in module.children("variants" if module.kind == "enum" else "items"):
        if not child.is_public or child.kind == "impl":
            continue
        name, item = child.name, child
        if child.kind == "use":
            name, item = child.inner["name"], child.crate.find(child.inner["id"]) or child
        if child.kind != "use" or not child.inner["is_glob"]:
            is_value = item.kind in ("function", "constant", "static", "macro")
            named[name, is_value] = (item, child.needs | item.needs)
        elif child.inner["source"] == "::core":
            # One module stands for the whole crate.
            globbed["mem", False] = (child, child.needs)
        elif item is child:
            print(f"not recorded: {child.inner['source']}::* in {module.name}")
        else:
            globbed |= {key: (to, needs | child.needs) for key, (to, needs) in members(item).items()}
    return globbed | named


class Writer:
    """Writes the Rust code of one assertion, and collects the features of the items that it names."""

    def __init__(self, *scopes: Item) -> None:
        self.scopes, self.item, self.crate = scopes, scopes[-1], scopes[0].crate
        self.needs = {feature for scope in scopes for feature in scope.needs}
        self.elided = ""
        self.infers = False

    def line(self, name: str, code: str, is_guess: bool = False) -> Line:
        return Line(name, " ".join(sorted(self.needs)), code, is_guess)

    def this(self) -> str:
        owner = self.scopes[0]
        if owner.kind == "impl":
            return self.type(owner.inner["for"])
        return "Self_" if owner.kind == "trait" else self.declared()

    def declared(self, path: str = "") -> str:
        """Writes the outermost item with its own parameters as arguments."""
        owner = self.scopes[0]
        return (path or owner.path) + angled(p["name"] for p in owner.inner["generics"]["params"])

    def path(self, path: Json) -> str:
        item = self.crate.find(path["id"])
        if item and item.path:
            self.needs |= item.needs
            return item.path + self.arguments(path["args"])
        *modules, name, _ = self.crate.paths.get(path["id"], (path["path"], ""))
        for pattern, public in PUBLIC_MODULES.items():
            if match := re.match(pattern, "::".join(modules)):
                prefix = "" if name in PRELUDE else match.expand(public)
                return prefix + name + self.arguments(path["args"])
        raise Unnameable("::".join([*modules, name]))

    def arguments(self, arguments: Json) -> str:
        if not arguments:
            return ""
        kind, inner = tagged(arguments)
        if kind == "parenthesized":
            outer, self.elided = self.elided, ""
            text = f"({', '.join(map(self.type, inner['inputs']))}){self.output(inner['output'])}"
            self.elided = outer
            return text
        bound = []
        for constraint in inner["constraints"]:
            kind, to = tagged(constraint["binding"])
            bound.append(constraint["name"] + (f" = {self.type(to)}" if kind == "equality" else f": {self.bounds(to)}"))
        return angled([*map(self.type, inner["args"]), *bound])

    def output(self, type: Json) -> str:
        return f" -> {self.type(type)}" if type else ""

    def bounds(self, bounds: Json) -> str:
        return " + ".join(self.type(bound) for bound in bounds)

    def type(self, type: Json) -> str:
        """Writes a type, a bound or a generic argument."""
        kind, inner = tagged(type)
        match kind:
            case "type":
                return self.type(inner)
            case "const":
                return inner["expr"]
            case "primitive" | "param":
                return "!" if inner == "never" else inner
            case "generic":
                return self.this() if inner == "Self" else inner
            case "lifetime" | "outlives":
                return self.elided if inner == "'_" and self.elided else inner
            case "resolved_path":
                try:
                    return self.path(inner)
                except Unnameable:
                    if self.infers:
                        return "_"
                    raise
            case "tuple":
                return f"({', '.join(map(self.type, inner))}{',' * (len(inner) == 1)})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref":
                lifetime, to = inner["lifetime"] or self.elided, self.type(inner["type"])
                to = f"({to})" if to.startswith(("dyn ", "impl ")) else to
                return f"&{lifetime and lifetime + ' '}{'mut ' * inner['is_mutable']}{to}"
            case "trait_bound":
                binder = angled(param["name"] for param in inner["generic_params"])
                maybe = "?" * (inner.get("modifier") == "maybe")
                return (binder and f"for{binder} ") + maybe + self.path(inner["trait"])
            case "use":
                return f"use<{', '.join(map(self.type, inner))}>"
            case "impl_trait" if not self.infers:
                return f"impl {self.bounds(inner)}"
            case "dyn_trait":
                lifetime = [{"lifetime": inner["lifetime"]}] if inner["lifetime"] else []
                return f"dyn {self.bounds([{'trait_bound': t} for t in inner['traits']] + lifetime)}"
            case "function_pointer":
                inputs = [type for _, type in inner["sig"]["inputs"]]
                return "fn" + self.arguments({"parenthesized": inner["sig"] | {"inputs": inputs}})
            case "qualified_path":
                trait = inner["trait"]
                via = f" as {self.path(trait)}" if trait and trait["path"] else ""
                arguments = self.arguments(inner["args"])
                return f"<{self.type(inner['self_type'])}{via}>::{inner['name']}{arguments}"
        if self.infers:
            return "_"
        raise Unnameable(kind)

    def inferred(self, type: Json) -> str:
        """Writes a type with `_` for its unnameable parts."""
        self.infers = True
        text = self.type(type)
        self.infers = False
        return text

    def generics(self, scopes: Iterable[Item], *more: str) -> tuple[str, str]:
        """Writes the parameters and the `where` clause of the scopes."""
        names, clauses = [name for name in more if name], []
        for scope in scopes:
            if scope.kind == "trait":
                names.append("Self_")
                clauses.append(f"Self_: {self.declared()}")
            generics = scope.inner.get("generics", {})
            for param in generics.get("params", []):
                name, (kind, inner) = param["name"], tagged(param["kind"])
                if not inner.get("is_synthetic"):
                    names.append(f"const {name}: {self.type(inner['type'])}" if kind == "const" else name)
                    if bounds := " + ".join(inner.get("outlives", [])) or self.bounds(inner.get("bounds", [])):
                        clauses.append(f"{name}: {bounds}")
            for predicate in generics.get("where_predicates", []):
                inner = predicate["bound_predicate"]
                clauses.append(f"{self.type(inner['type'])}: {self.bounds(inner['bounds'])}")
        names.sort(key=lambda name: name[0] != "'")
        return angled(names), f" where {', '.join(clauses)}" * bool(clauses)

    def wrap(self, inputs: str, body: str, output: str = "", lifetime: str = "") -> str:
        params, where = self.generics(self.scopes, lifetime)
        return f"fn f{params}({inputs}){output}{where} {{ {body} }}"

    def value(self) -> str:
        return self.item.path or f"<{self.this()}>::{self.item.name}"

    def call(self, sends: bool = False) -> str:
        """Calls a function from a function with the released signature."""
        signature, header = self.item.inner["sig"], self.item.inner["header"]
        inputs, passed, lifetime = [], [], ""
        for letter, (name, type) in zip("abcdeghijklmnopq", signature["inputs"]):
            try:
                text = self.type(type)
            except Unnameable:
                passed.append(f"any::<{self.inferred(type)}>()")
                continue
            if name == "self" and text[0] == "&":
                lifetime = "" if text[1] == "'" else "'s"
                text = f"&'s {text[1:]}" if lifetime else text
            is_generic = name == "self" or "impl " in text
            inputs.append(f"{letter}: {text.replace('impl ', 'impl Send + Sync + ') if sends else text}")
            passed.append(letter if is_generic else f"arg({letter})")
        params = [p["name"] for p in self.item.inner["generics"]["params"] if p["name"].isidentifier()]
        call = f"{self.value()}{'::' * bool(params)}{angled(params)}({', '.join(passed)})"
        if sends:
            code = self.wrap(", ".join(inputs), f"send({call})", "", lifetime)
            head, rest = code.split("(", 1)
            return re.sub(r"\b[A-Z]\w*(?=[,>])", r"\g<0>: Send + Sync", head) + "(" + rest
        call += ".await" * header["is_async"]
        self.elided = lifetime
        try:
            output = self.output(signature["output"])
        except Unnameable:
            output, call = "", f"let _: [{self.inferred(signature['output'])}; 0] = type_of(&{call});"
        self.elided = ""
        prefix = "const " * (header["is_const"] and "type_of(&" not in call) + "async " * header["is_async"]
        return prefix + self.wrap(", ".join(inputs), call, output, lifetime)

    def pattern(self, path: str) -> str:
        """Matches a struct or variant, and asserts the types of its public fields."""
        fields = [field for field in self.item.fields() if field.is_public and HIDDEN not in field.needs]
        is_complete = self.item.is_exhaustive and fields == self.item.fields()
        self.needs.update(*(field.needs for field in fields))
        names = [f"_{f.name}" if f.name.isdigit() else f.name for f in fields]
        shape, content = tagged(self.item.inner["kind"])
        if is_complete and shape == "tuple":
            path += f"({', '.join(names)})"
        elif content or not is_complete:
            bound = [f"{f.name}: {name}" if f.name != name else name for f, name in zip(fields, names)]
            path += f" {{ {', '.join(bound + ['..'] * (not is_complete))} }}"
        types = "".join(f" let _: [{self.inferred(f.inner)}; 0] = type_of({n});" for f, n in zip(fields, names))
        return self.wrap(f"x: &{self.this()}", f"if let {path} = x {{{types} }}")

    def bound(self) -> str:
        """Writes the trait of an `impl` block, with its associated types."""
        self.elided = "'any"
        trait = self.path(self.item.inner["trait"])
        self.elided = ""
        for child in self.item.children("items"):
            if child.kind == "assoc_type" and not child.inner["generics"]["params"]:
                if not re.search(r"\b_\b", type := self.inferred(child.inner["type"])):
                    opened = f"{trait[:-1]}, " if trait[-1] == ">" else f"{trait}<"
                    trait = f"{opened}{child.name} = {type}>"
        return f"for<'any> {trait}" if "'any" in trait else trait

    def implements(self, bounds: str) -> str:
        params, where = self.generics(self.scopes, "X_")
        names = [p["name"] for p in self.item.inner["generics"]["params"] if p["name"][0] != "'"]
        names = ["Self_"] * (self.item.kind == "trait") + names
        unsized = "?Sized + " * bool(re.match(r"dyn |str$|\[", self.this()))
        where = f"{where + ',' if where else ' where'} X_: {unsized}{bounds}"
        return f"fn is{params}(){where} {{}} " + self.wrap("", f"is::{angled([self.this(), *names])}()")

    def implementation(self) -> str:
        """Implements a trait with its required items alone."""
        items = []
        for child in self.item.children("items"):
            params, where = self.generics([child])
            if child.kind == "assoc_type":
                items.append(f"type {child.name}{params} = T_::{child.name}{params}{where};")
            elif child.kind == "assoc_const" and child.inner["value"] is None:
                items.append(f"const {child.name}: {self.type(child.inner['type'])} = T_::{child.name};")
            elif child.kind == "function" and not child.inner["has_body"]:
                signature = child.inner["sig"]
                inputs = [f"{n if n == 'self' else '_'}: {self.type(t)}" for n, t in signature["inputs"]]
                output = self.output(signature["output"])
                body = "async { any() }" if "-> impl Future" in output else "any()"
                head = f"{'async ' * child.inner['header']['is_async']}fn {child.name}{params}"
                items.append(f"{head}({', '.join(inputs)}){output}{where} {{ {body} }}")
        params, where = (text.replace("Self_", "T_") for text in self.generics(self.scopes))
        # The pointer keeps `Own` from inheriting `Send` and `Sync`.
        return (
            f"struct Own<T>(*const T); impl{params} {self.declared()} for Own<T_>{where}, "
            f"Self: {self.bounds(self.item.inner['bounds'])} {{ {' '.join(items)} }}"
        ).replace("Self_", "Self")


def item_lines(name: str, *scopes: Item) -> Iterator[Line]:
    """Yields the assertions about the last of the scopes."""
    item, writer = scopes[-1], Writer(*scopes)
    try:
        match item.kind:
            case "function":
                yield writer.line(name, writer.call())
                if item.inner["header"]["is_async"] or "impl_trait" in (item.inner["sig"]["output"] or {}):
                    yield writer.line(f"{name} (Send)", writer.call(sends=True), is_guess=True)
            case "constant" | "static" | "assoc_const":
                body = f"let _: [{writer.inferred(item.inner['type'])}; 0] = type_of(&{writer.value()});"
                yield writer.line(name, writer.wrap("", body))
            case "type_alias":
                body = f"let _: Box<{writer.inferred(item.inner['type'])}> = arg(x);"
                yield writer.line(name, writer.wrap(f"x: Box<{writer.this()}>", body))
            case "struct" | "variant":
                if not item.fields() or any(field.is_public for field in item.fields()):
                    yield writer.line(name, writer.pattern(name))
            case "enum":
                variants = item.children("variants")
                for variant in variants:
                    writer.needs |= variant.needs
                    yield from item_lines(f"{name}::{variant.name}", item, variant)
                if item.is_exhaustive:
                    arms = "".join(f" E_::{variant.name} {{ .. }} => {{}}" for variant in variants)
                    body = f"use {name} as E_; match x {{{arms} }}"
                    yield writer.line(f"{name} (no new variant)", writer.wrap(f"x: {writer.this()}", body))
            case "trait":
                for child in item.children("items"):
                    yield from item_lines(f"{name}::{child.name}", item, child)
                if item.inner["is_dyn_compatible"]:
                    types = angled(f"{c.name} = ()" for c in item.children("items") if c.kind == "assoc_type")
                    yield writer.line(f"{name} (dyn)", f"fn f(_: &dyn {name}{types}) {{}}", is_guess=True)
                if item.inner["bounds"]:
                    yield writer.line(f"{name} (supertraits)", writer.implements(writer.bounds(item.inner["bounds"])))
                yield writer.line(f"{name} (required items)", writer.implementation(), is_guess=True)
    except Unnameable as missing:
        print(f"not recorded: {name}, which needs {missing}")


def impl_lines(crate: Crate) -> Iterator[Line]:
    """Yields the methods and traits of types. Traits with the same conditions share a line."""
    traits: dict[Line, list[str]] = {}
    for block in crate.items.values():
        if block.kind != "impl" or block.inner["blanket_impl"] or block.inner["is_negative"]:
            continue
        # Rustdoc omits the bounds of a type from its automatic traits.
        if block.inner["is_synthetic"] and (owner := crate.find(block.inner["for"]["resolved_path"]["id"])):
            block.inner["generics"]["params"] = owner.inner["generics"]["params"]
        writer, trait = Writer(block), block.inner["trait"]
        try:
            name = writer.this()
            if not trait:
                for child in block.children("items"):
                    if child.is_public:
                        yield from item_lines(f"{name}::{child.name}", block, child)
            elif trait["path"] not in IGNORED_TRAITS:
                bound = writer.bound()
                traits.setdefault(writer.line(f"{name} (traits)", writer.implements("@")), []).append(bound)
        except Unnameable as missing:
            # Private types and traits are no part of the API.
            if trait and "meshwork" not in str(missing) and writer.inferred(block.inner["for"]) != "_":
                print(f"not recorded: an implementation of {trait['path']}, which needs {missing}")
    for line, bounds in traits.items():
        yield Line(line.name, line.needs, line.code.replace("@", " + ".join(sorted(bounds))), False)


def crate_lines(crate: Crate) -> Iterator[Line]:
    for path, item, needs in crate.promised():
        writer, code = Writer(item), f"use {path};"
        writer.needs |= needs
        if path == item.path:
            yield from item_lines(path, item)
        elif item.path and item.kind in ("struct", "enum"):
            # A re-export stays the same type.
            code = writer.wrap(f"x: {writer.declared(path)}", "x", f" -> {writer.this()}")
        yield writer.line(f"{path} (path)", code)
    yield from impl_lines(crate)


def new_lines(crates: list[Crate], older: Iterable[Path]) -> dict[str, list[Line]]:
    """Returns the assertions about documented items that the older records lack under any path."""
    paths = {path: item.path for crate in crates for path, item, _ in crate.exports() if item.path}

    def resolved(path: str) -> str:
        parent, _, name = path.rpartition("::")
        return paths.get(path) or (f"{resolved(parent)}::{name}" if parent else name)

    def claim(name: str, code: str) -> str:
        return name if name.endswith("(path)") else re.sub(r"meshwork\w*(::\w+)+", lambda m: resolved(m[0]), code)

    rows = [row.split("\t") for file in older for row in file.read_text().splitlines() if row[0] != "#"]
    known = {claim(name, code) for name, _, code in rows}
    return {
        crate.package: sorted(
            line
            for line in set(crate_lines(crate))
            if HIDDEN not in line.needs.split() and claim(line.name, line.code) not in known
        )
        for crate in crates
    }


def implied(packages: dict[str, Json], start: str) -> set[str]:
    """Returns the crates and features that `crate` or `crate.feature` enables in the release."""
    found = [start]
    for entry in found:
        name, _, feature = entry.partition(".")
        more = [name]
        for other in packages[name]["features"].get(feature, []):
            more.append(other.replace("/", ".") if "/" in other else f"{name}.{other}")
        for used in packages[name]["dependencies"]:
            if not used["kind"] and (not used["optional"] or f"{name}.dep:{used['name']}" in more):
                features = used["features"] + ["default"] * used["uses_default_features"]
                more += [used["name"], *(f"{used['name']}.{feature}" for feature in features)]
        found += set(more) & set(choices(packages)) - set(found)
    return set(found)


def choices(packages: dict[str, Json]) -> list[str]:
    return sorted([*packages, *(f"{name}.{f}" for name, p in packages.items() for f in p["features"])])


def manifest(packages: dict[str, Json]) -> str:
    """Writes the dependencies and features of the program. `has.*` selects the assertions."""
    used = {d["name"]: d["req"] for package in packages.values() for d in package["dependencies"]}
    lines = ["[dependencies]", *(f"{name} = {{ workspace = true, optional = true }}" for name in packages)]
    for name in DEPENDENCIES:
        lines.append(f'{name} = {{ version = "{used[name]}", default-features = false, optional = true }}')
    defaults = [choice for choice in choices(packages) if choice.endswith(".default")]
    features = {"default-features": [*packages, *defaults], "no-default-features": [*packages]}
    for choice in choices(packages):
        enabled = sorted(implied(packages, choice))
        features[choice] = [f"dep:{name}" for name in enabled if name in packages]
        features[choice] += [choice.replace(".", "/")] * ("." in choice) + [f"has.{e}" for e in enabled]
        name, _, feature = choice.partition(".")
        required = [f"dep:{d['name']}" for d in packages[name]["dependencies"] if not (d["kind"] or d["optional"])]
        brought = packages[name]["features"].get(feature, required)
        features[f"has.{choice}"] = [f"dep:{name}" for name in DEPENDENCIES if f"dep:{name}" in brought]
    lines += ["", "[features]", *(f'"{name}" = {json.dumps(to)}' for name, to in sorted(features.items()))]
    return "\n".join(lines) + "\n"


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def main(revision: str) -> None:
    commit = run("git", "rev-parse", "--verify", f"{revision}^{{commit}}")[:8]
    source = TARGET / "api" / commit
    source.mkdir(parents=True, exist_ok=True)
    run("sh", "-c", 'git archive "$0" | tar -xC "$1"', commit, source)
    metadata = run("cargo", "metadata", "--no-deps", "--format-version=1", f"--manifest-path={source}/Cargo.toml")
    packages = {
        package["name"]: package
        for package in json.loads(metadata)["packages"]
        if package["publish"] != [] and any(target["kind"] == ["lib"] for target in package["targets"])
    }
    header = f"# Written by `.ci/api --record {commit}`. Do not edit.\n"
    (RECORD / "manifest.toml").write_text(header + manifest(packages))
    features = ",".join(choice for choice in choices(packages) if choice not in WITHOUT_ITEMS)
    options = ["--quiet", f"--manifest-path={PROGRAM}/Cargo.toml", f"--features={features}"]

    folder = RECORD / commit
    folder.mkdir(exist_ok=True)
    (folder / "names").write_text(run(".ci/api-names", source) + "\n")

    def write(record: dict[str, list[Line]]) -> None:
        for package, lines in record.items():
            text = "".join(f"{line.name}\t{line.needs}\t{line.code}\n" for line in lines)
            (folder / f"{package}.txt").write_text(header + text)
        run(".ci/api", "--write-program", source, folder)

    write({package: [] for package in packages})
    # Only rustdoc itself gets unstable options, so that the dependencies are not checked again.
    rustdoc = TARGET / "api/rustdoc"
    rustdoc.write_text('#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc "$@"\n')
    rustdoc.chmod(0o755)
    os.environ["RUSTDOC"] = str(rustdoc)
    os.environ["RUSTDOCFLAGS"] = (
        "--cap-lints allow -Z unstable-options --output-format json "
        "--document-hidden-items --document-private-items"
    )
    run("cargo", "doc", *options, "--lib", "--no-deps", "-preleased", *(f"-p{name}" for name in packages))

    defined: dict[tuple[str, ...], Item] = {}
    crates = [Crate(package, defined) for package in packages]
    exports = [(crate, *export) for crate in crates for export in crate.promised()]
    # An item is named by its own crate, unless only another crate documents it.
    for crate, path, item, needs in sorted(exports, key=lambda export: export[0] is not export[2].crate):
        if not item.path and HIDDEN not in needs:
            item.path, item.needs = path, needs if item.crate is crate else needs | {crate.package}
    record = new_lines(crates, (file for file in RECORD.rglob("*.txt") if file.parent != folder))

    # Wrong guesses are dropped until the record compiles against the release.
    while True:
        write(record)
        check = subprocess.run(["cargo", "check", *options, "--message-format=short"], capture_output=True, text=True)
        if check.returncode == 0:
            break
        program = (PROGRAM / "src/main.rs").read_text().splitlines()
        errors = re.findall(r"^src/main.rs:(\d+):\d+: (error.*)", check.stderr, re.MULTILINE)
        failed = {program[int(number) - 1].rpartition(" // ")[2]: error for number, error in errors}
        wrong = {line.name for lines in record.values() for line in lines if line.is_guess} & set(failed)
        if not wrong:
            sys.exit(f"{check.stderr}The program in {PROGRAM} does not compile against {commit}. Fix {__file__}.")
        for name in sorted(wrong):
            print(f"not recorded: {name}, {failed[name]}")
        record = {package: [line for line in lines if line.name not in wrong] for package, lines in record.items()}

    for package, lines in record.items():
        if not lines:
            (folder / f"{package}.txt").unlink()
    print(f"Recorded {sum(map(len, record.values()))} assertions in {folder}.")


if __name__ == "__main__":
    main(sys.argv[1])
