"""Narrows rustdoc's JSON of a release to the promised items, for `scripts/check-api`.

    rust_api.py RELEASE TREE OUTPUT    each is a folder with one file for each crate

cargo-semver-checks sees one crate at a time. So this program follows the libraries'
items into the internal crates, and makes everything that it does not reach private.
It fails if the tree lacks an exported name, since the tool misses foreign re-exports.
"""

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

LIBRARIES = ("limiter", "member", "client", "rlnode_tower")
# The name of a crate, and the id of an item in it.
Key = tuple[str, int]


class Workspace:
    def __init__(self, folder: Path) -> None:
        files = folder.glob("*.json")
        self.crates = {file.stem: json.loads(file.read_bytes()) for file in files}
        assert self.crates.keys() >= set(LIBRARIES), f"{folder} lacks a library"
        self.items: dict[Key, Any] = {}
        self.definitions: dict[tuple[str, ...], Key] = {}
        for name, crate in self.crates.items():
            for item in crate["index"].values():
                if item["crate_id"] == 0:
                    self.items[name, item["id"]] = item
            for number, entry in crate["paths"].items():
                if entry["crate_id"] == 0:
                    place = (entry["kind"], *entry["path"])
                    self.definitions[place] = (name, int(number))
        # The items of all documented modules, by the paths that import them.
        self.exports: dict[str, Key] = {}
        for name, crate in self.crates.items():
            self.add_export(name, (name, crate["root"]))

    def add_export(self, path: str, key: Key) -> None:
        self.exports[path] = key
        inner = self.items[key]["inner"] if key in self.items else {}
        for number in inner.get("module", {}).get("items", []):
            child = self.items[key[0], number]
            if not is_documented(child):
                continue
            if use := child["inner"].get("use"):
                assert not use["is_glob"], f"{path} must name what it re-exports"
                self.add_export(f"{path}::{use['name']}", (key[0], use["id"]))
            else:
                self.add_export(f"{path}::{child['name']}", (key[0], number))

    def public_paths(self) -> set[str]:
        return {path for path in self.exports if path.startswith(LIBRARIES)}

    def resolve(self, key: Key) -> Key:
        """Returns the key of the same item in the crate that defines it."""
        entry = self.crates[key[0]]["paths"].get(str(key[1]))
        if key in self.items or entry is None:
            return key
        return self.definitions.get((entry["kind"], *entry["path"]), key)

    def promised(self) -> set[Key]:
        pending = {self.resolve(self.exports[path]) for path in self.public_paths()}
        found: set[Key] = set()
        while pending:
            key = pending.pop()
            item = self.items.get(key)
            if item is None or not is_documented(item) or "module" in item["inner"]:
                continue
            used = {self.resolve((key[0], it)) for it in ids_in(item["inner"])}
            found.add(key)
            pending |= used - found
        # The tool finds an item only through its modules.
        for path, key in sorted(self.exports.items(), reverse=True):
            if key in found and "::" in path:
                found.add(self.exports[path.rpartition("::")[0]])
        return found

    def narrow(self) -> None:
        for key in self.items.keys() - self.promised():
            item = self.items[key]
            # A field follows its struct, and a re-export follows its item.
            follows = item["inner"].keys() & {"struct_field", "use"}
            if item["visibility"] == "public" and not follows:
                item["visibility"] = "crate"


def is_documented(item: Any) -> bool:
    is_hidden = {"other": "#[doc(hidden)]"} in item["attrs"]
    return item["visibility"] in ("public", "default") and not is_hidden


def ids_in(value: Any) -> Iterator[int]:
    """Yields an item's parts and the types that it names. Its only numbers are ids."""
    if type(value) is int:
        yield value
    elif isinstance(value, dict):
        # A type also lists the traits of other types that mention it, such as `From`.
        yield from ids_in([it for name, it in value.items() if name != "for"])
    elif isinstance(value, list):
        for element in value:
            yield from ids_in(element)


def main(release_folder: Path, tree_folder: Path, output: Path) -> int:
    release = Workspace(release_folder)
    gone = release.public_paths() - Workspace(tree_folder).public_paths()
    for path in sorted(gone):
        print(f"`{path}` is gone", file=sys.stderr)
    release.narrow()
    output.mkdir()
    for name, crate in release.crates.items():
        (output / f"{name}.json").write_text(json.dumps(crate, separators=(",", ":")))
    return 1 if gone else 0


if __name__ == "__main__":
    sys.exit(main(*map(Path, sys.argv[1:])))
