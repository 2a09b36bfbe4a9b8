"""An mdBook preprocessor for pages whose links are written for the repository.

It places chapters from outside docs/ in the book, adds the design decisions below their
index, and rewrites relative links. A link to a file that the book lacks leads to the
repository in which GitHub Actions runs. Elsewhere it becomes text with the file's path.
"""

import base64
import json
import mimetypes
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
DOCS = ROOT / "docs"
DECISIONS = DOCS / "decisions"

# Code is matched too, so that what looks like a link inside it is skipped.
CODE_OR_LINK = re.compile(
    r"(?P<ticks>`+).+?(?P=ticks)"
    r"|(?P<image>!?)\[(?P<label>(?:`[^`]*`|[^][`])*)\]"
    r"\((?P<file>[^\s:#)]+)(?P<anchor>#[^\s)]*)?\)",
    re.DOTALL,
)

Chapter = dict[str, Any]


def chapters(items: list[Any]) -> Iterator[Chapter]:
    for item in items:
        if "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def source_of(chapter: Chapter) -> Path:
    return Path(DOCS, chapter["source_path"]).resolve()


def book_path(file: Path) -> Path:
    path = file.relative_to(DOCS if file.is_relative_to(DOCS) else ROOT)
    return path.with_name("index.md") if path.name == "README.md" else path


def add_decisions(index: Chapter) -> None:
    for number, file in enumerate(sorted(DECISIONS.glob("[0-9]*.md")), start=1):
        content = file.read_text(encoding="utf-8")
        chapter = {
            "name": content.partition("\n")[0].removeprefix("# ").replace("`", ""),
            "content": content,
            "number": [*index["number"], number],
            "sub_items": [],
            "source_path": str(file.relative_to(DOCS)),
            "parent_names": [*index["parent_names"], index["name"]],
        }
        index["sub_items"].append({"Chapter": chapter})


def repository_link(label: str, file: Path, anchor: str) -> str:
    path = file.relative_to(ROOT).as_posix()
    server, repository, commit = (
        os.environ.get(f"GITHUB_{name}") for name in ("SERVER_URL", "REPOSITORY", "SHA")
    )
    if server and repository and commit:
        return f"[{label}]({server}/{repository}/blob/{commit}/{path}{anchor})"
    is_named = label.strip("`") in (path, file.name)
    return f"`{path}`" if is_named else f"{label} (`{path}`)"


def rewrite_links(content: str, page: Path, pages: set[Path]) -> str:
    def rewrite(link: re.Match[str]) -> str:
        if link["ticks"]:
            return link[0]
        label, anchor = link["label"], link["anchor"] or ""
        file = (page.parent / link["file"]).resolve()
        if not (file.exists() and file.is_relative_to(ROOT)):
            sys.exit(f"{page}: {link['file']} is not in the repository; fix the link")
        if file in pages or file.is_relative_to(DOCS):
            url = os.path.relpath(book_path(file), book_path(page).parent)
            return f"{link['image']}[{label}]({url}{anchor})"
        if link["image"]:
            # mdBook copies only the files in docs/.
            data = base64.b64encode(file.read_bytes()).decode()
            return f"![{label}](data:{mimetypes.guess_type(file)[0]};base64,{data})"
        return repository_link(label, file, anchor)

    return CODE_OR_LINK.sub(rewrite, content)


def main() -> None:
    if sys.argv[1:2] == ["supports"]:
        return
    _context, book = json.load(sys.stdin.buffer)
    for chapter in list(chapters(book["items"])):
        if source_of(chapter) == DECISIONS / "README.md":
            add_decisions(chapter)
    pages = {source_of(chapter) for chapter in chapters(book["items"])}
    for chapter in chapters(book["items"]):
        page = source_of(chapter)
        chapter["path"] = str(book_path(page))
        chapter["content"] = rewrite_links(chapter["content"], page, pages)
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()
