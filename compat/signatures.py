#!/usr/bin/env python3
"""Writes Rust that uses each public item of a release with its exact type. See README.md.

    signatures.py FOLDER_OF_RUSTDOC_JSON OUTPUT_FOLDER [OUTPUT_FOLDER_OF_AN_EARLIER_RELEASE ..]

Uses that an earlier release already has are left out.
"""
import json
import pathlib
import re
import sys

CRATES = {path.stem: json.loads(path.read_text()) for path in sorted(pathlib.Path(sys.argv[1]).glob("keyway*.json"))}
# Auto traits and derives that callers rely on. Other traits are checked if they belong to a crate of this project.
TRAITS = set("""Add AsRef Clone Copy Debug Default Deref Deserialize Display DoubleEndedIterator Eq Error ExactSizeIterator
    Extend From FromIterator FromStr Hash IntoIterator Iterator Ord PartialEq PartialOrd Send Serialize Sub Sync TryFrom""".split())
PRELUDE = set("""AsRef Box Clone Copy Default DoubleEndedIterator Eq ExactSizeIterator Extend Fn FnMut FnOnce From FromIterator
    Future Into IntoIterator Iterator Option Ord PartialEq PartialOrd Result Send Sized String Sync TryFrom Vec""".split())
FOREIGN = {"rdkafka": "keyway::rdkafka", "serde_core": "serde", "tracing_core": "tracing",
           "opentelemetry": "keyway_otel::opentelemetry"}
PUBLIC = {}  # (crate, path of the definition) -> public path


class Unnameable(Exception):
    """A type that callers can use but not name."""


def kind_of(value):
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def exports(crate, module, prefix):
    """Yields the public path and the id of each item. Items of other crates have no entry in the index."""
    for id in module["inner"]["module"]["items"]:
        item = crate["index"][str(id)]
        name = item["name"]
        if use := item["inner"].get("use"):
            name, id = use["name"], use["id"]
            item = crate["index"].get(str(id))
            if use["is_glob"]:
                yield from exports(crate, item, prefix)
                continue
        yield f"{prefix}::{name}", id
        if item and "module" in item["inner"]:
            yield from exports(crate, item, f"{prefix}::{name}")


class Writer:
    def __init__(self, crate):
        self.crate, self.own, self.elided = crate, None, None

    def item(self, id):
        return self.crate["index"][str(id)]

    def name(self, id):
        path = self.crate["paths"].get(str(id), {}).get("path") or ["keyway?"]
        if tuple(path) in PUBLIC:
            return PUBLIC[tuple(path)]
        if path[0] in ("core", "alloc", "std"):
            return path[-1] if path[-1] in PRELUDE and path[1] not in ("fmt", "io") else f"std::{path[1]}::{path[-1]}"
        if path[0].startswith("keyway"):
            raise Unnameable("::".join(path))
        is_nested = path[0] in ("rdkafka", "opentelemetry", "tracing_subscriber") or path[-1] == "DeserializeOwned"
        return "::".join([FOREIGN.get(path[0], path[0]), *path[1:2] * is_nested, path[-1]])

    def path(self, path):
        return self.name(path["id"]) + self.arguments(path["args"])

    def arguments(self, arguments):
        if not arguments:
            return ""
        kind, it = kind_of(arguments)
        if kind == "parenthesized":
            return self.call(it["inputs"], it["output"])
        listed = [self.lifetime(one["lifetime"]) if "lifetime" in one else self.type(one["type"]) for one in it["args"]]
        for one in it["constraints"]:
            kind, to = kind_of(one["binding"])
            listed.append(one["name"] + (f" = {self.type(to['type'])}" if kind == "equality" else f": {self.bounds(to)}"))
        return f"<{', '.join(listed)}>" if listed else ""

    def call(self, inputs, output):
        elided, self.elided = self.elided, None
        text = f"({', '.join(map(self.type, inputs))})" + (f" -> {self.type(output)}" if output else "")
        self.elided = elided
        return text

    def lifetime(self, name):
        return self.elided or name if name in (None, "'_") else name

    def bounds(self, bounds):
        def bound(one):
            kind, it = kind_of(one)
            if kind == "use":
                return f"use<{', '.join(self.lifetime(kind_of(name)[1]) for name in it)}>"
            if kind == "outlives":
                return self.lifetime(it)
            return self.binder(it) + "?" * (it["modifier"] == "maybe") + self.path(it["trait"])
        return " + ".join(map(bound, bounds))

    def binder(self, it):
        return f"for<{', '.join(one['name'] for one in it['generic_params'])}> " if it["generic_params"] else ""

    def type(self, value):
        kind, it = kind_of(value)
        match kind:
            case "resolved_path": return self.path(it)
            case "generic": return self.own if it == "Self" and self.own else it
            case "primitive": return it
            case "tuple": return f"({', '.join(map(self.type, it))}{',' * (len(it) == 1)})"
            case "slice": return f"[{self.type(it)}]"
            case "array": return f"[{self.type(it['type'])}; {it['len']}]"
            case "impl_trait": return "impl " + self.bounds(it)
            case "function_pointer": return "fn" + self.call([one for _, one in it["sig"]["inputs"]], it["sig"]["output"])
            case "dyn_trait":
                traits = [self.binder(one) + self.path(one["trait"]) for one in it["traits"]]
                return f"(dyn {' + '.join(traits + [it['lifetime']] * bool(it['lifetime']))})"
            case "borrowed_ref":
                lifetime = self.lifetime(it["lifetime"])
                return "&" + (f"{lifetime} " if lifetime else "") + "mut " * it["is_mutable"] + self.type(it["type"])
            case "qualified_path":
                owner = self.type(it["self_type"])
                is_named = it["trait"] and it["trait"]["path"]
                return f"<{owner} as {self.path(it['trait'])}>::{it['name']}" if is_named else f"{owner}::{it['name']}"
        raise ValueError(kind)

    def generics(self, *all, first=()):
        """Returns the parameters, and the `where` clause."""
        lifetimes, types, clauses = list(first), [], []
        for generics in all:
            for one in generics["params"]:
                kind, it = kind_of(one["kind"])
                if kind == "lifetime":
                    lifetimes.append(one["name"])
                elif not it["is_synthetic"]:
                    types.append(one["name"] + (f": {self.bounds(it['bounds'])}" if it["bounds"] else ""))
            for one in generics["where_predicates"]:
                it = one["bound_predicate"]
                clauses.append(f"{self.type(it['type'])}: {self.bounds(it['bounds'])}")
        return f"<{', '.join(lifetimes + types)}>" * bool(lifetimes + types), f" where {', '.join(clauses)}" * bool(clauses)

    def function(self, callee, it, *outer):
        inputs, output = it["sig"]["inputs"], it["sig"]["output"]
        types = [self.type(one) for _, one in inputs]
        borrows = bool(inputs) and inputs[0][0] == "self" and re.match("&(?!')", types[0])
        self.elided = "'this" if borrows else None
        returned = f" -> {self.type(output)}" if output else ""
        self.elided = None
        if borrows := "'this" in returned:
            types[0] = "&'this " + types[0][1:]
        parameters, clause = self.generics(*outer, it["generics"], first=["'this"] * borrows)
        names = "abcdefghijkl"[:len(types)]
        header = "const " * it["header"]["is_const"] + "async " * it["header"]["is_async"]
        own = [one["name"] for one in it["generics"]["params"] if one["kind"].get("type", {}).get("is_synthetic") is False]
        body = f"{callee}{('::<' + ', '.join(own) + '>') * bool(own)}({', '.join(names)})" + ".await" * it["header"]["is_async"]
        return f"{header}fn it{parameters}({', '.join(map(': '.join, zip(names, types)))}){returned}{clause} {{ {body} }}"

    def pattern(self, path, shape, item):
        """Returns a match arm that names each field with its type, and has `..` only if fields may be added."""
        kind, it = kind_of(shape)
        ids = it if kind == "tuple" else it["fields"] if it else []
        fields = [self.item(id) for id in ids if id is not None]
        is_open = "non_exhaustive" in item["attrs"] or None in ids or bool(kind != "tuple" and it and it["has_stripped_fields"])
        names = [f"_{one['name']}" if kind == "tuple" else one["name"] for one in fields]
        bound = [f"{one['name']}: {name}" if kind == "tuple" else name for one, name in zip(fields, names)]
        typed = "".join(f" let _: &{self.type(one['inner']['struct_field'])} = {name};" for one, name in zip(fields, names))
        pattern = path if it is None and not is_open else f"{path} {{ {', '.join(bound + ['..'] * is_open)} }}"
        return f"{pattern} => {{{typed} }}"

    def data(self, path, item, it):
        parameters, clause = self.generics(it["generics"])
        names = ", ".join(one["name"] for one in it["generics"]["params"])
        if "variants" in it:
            variants = map(self.item, it["variants"])
            arms = [self.pattern(f"{path}::{one['name']}", one["inner"]["variant"]["kind"], one) for one in variants]
            arms += ["_ => {}"] * ("non_exhaustive" in item["attrs"] or it["has_stripped_variants"])
        else:
            arms = [self.pattern(path, it["kind"], item)]
        body = "".join(f"\n    {arm}" for arm in arms) + "\n" if len(arms) > 1 else f" {arms[0]} "
        return f"fn it{parameters}(a: &{path}{f'<{names}>' * bool(names)}){clause} {{ match a {{{body}}} }}"

    def implementation(self, path, it, with_provided):
        """Implements a trait with all its items, or with only the required ones."""
        self.own, members = None, []
        for member in map(self.item, it["items"]):
            kind, one = kind_of(member["inner"])
            if kind == "assoc_type":
                members.append(f"type {member['name']} = ();")
            elif kind == "assoc_const":
                members.append(f"const {member['name']}: {self.type(one['type'])} = panic!();")
            elif with_provided or not one["has_body"]:
                parameters, clause = self.generics(one["generics"])
                inputs = ", ".join(f"{'self' if name == 'self' else '_'}: {self.type(type)}" for name, type in one["sig"]["inputs"])
                returned = f" -> {self.type(one['sig']['output'])}" if one["sig"]["output"] else ""
                diverges = "async { loop {} }" if returned.startswith(" -> impl Future") else "loop {}"
                members.append(f"fn {member['name']}{parameters}({inputs}){returned}{clause} {{ {diverges} }}")
        parameters, clause = self.generics(it["generics"])
        names = ", ".join(one["name"] for one in it["generics"]["params"])
        body = "".join(f"\n    {member}" for member in members)
        derived = [name for name in ("Clone", "Debug") if name in self.bounds(it["bounds"])]
        derive = f"#[derive({', '.join(derived)})] " * bool(derived)
        return f"{derive}struct Own; impl{parameters} {path}{f'<{names}>' * bool(names)} for Own{clause} {{{body}\n}}"

    def uses(self, path, item):
        """Yields functions that each return one use of the item."""
        self.own = None
        kind, it = kind_of(item["inner"])
        if kind == "function":
            yield lambda: self.function(path, it)
        elif kind == "constant":
            yield lambda: f"const IT: {self.type(it['type'])} = {path};"
        elif kind == "trait" and it["items"]:
            yield lambda: self.implementation(path, it, with_provided=False)
            if self.implementation(path, it, False) != self.implementation(path, it, True):
                yield lambda: self.implementation(path, it, with_provided=True)
        elif kind in ("struct", "enum"):
            yield lambda: self.data(path, item, it)
            traits = {}
            for block in (self.item(id)["inner"]["impl"] for id in it["impls"]):
                if block["blanket_impl"] or block["is_negative"]:
                    continue
                try:
                    self.own = self.type(block["for"])
                    trait = block["trait"] and self.path(block["trait"])
                except Unnameable:
                    continue
                if not trait:
                    for member in map(self.item, block["items"]):
                        callee = f"<{self.own}>::{member['name']}"
                        if "function" in member["inner"]:
                            yield lambda: self.function(callee, member["inner"]["function"], block["generics"])
                        else:
                            yield lambda: f"const IT: {self.type(member['inner']['assoc_const']['type'])} = {callee};"
                elif trait.startswith("keyway") or trait.split("<")[0].split("::")[-1] in TRAITS:
                    try:
                        traits.setdefault((self.generics(block["generics"]), self.own), []).append(trait)
                    except Unnameable:
                        continue
            for ((parameters, clause), own), names in traits.items():
                text = f"has!({own}: {' + '.join(names)});".replace("'_", "'static")
                if not parameters:
                    yield lambda: re.sub("&(?!')", "&'static ", text)


for name, crate in CRATES.items():
    for path, id in exports(crate, crate["index"][str(crate["root"])], name):
        definition = tuple(crate["paths"].get(str(id), {}).get("path", ()))
        if definition and definition[0] == name:
            PUBLIC.setdefault(definition, path)

for name, crate in CRATES.items():
    writer, lines = Writer(crate), [f"//! The public items of `{name}`. Generated by `signatures.py`.\n"]
    for path, id in exports(crate, crate["index"][str(crate["root"])], name):
        item, before = crate["index"].get(str(id)), len(lines)
        for use in writer.uses(path, item) if item else ():
            try:
                text = use()
                lines.append(text if text.startswith("has!") else f"const _: () = {{ {text} }};")
            except Unnameable as hidden:
                print(f"{path}: left out a use of {hidden}", file=sys.stderr)
        if len(lines) == before:
            lines.append(f"const _: () = {{ use {path}; }};")
    earlier = "".join(path.read_text() for folder in sys.argv[3:] for path in pathlib.Path(folder).glob(f"{name}.rs"))
    if new := [line for line in lines[1:] if line not in earlier]:
        pathlib.Path(sys.argv[2], f"{name}.rs").write_text("\n".join(lines[:1] + new) + "\n")
