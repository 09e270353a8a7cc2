"""MkDocs hooks that make a site of the manual.

The site has the layout of the repository, so a relative link means the same in both. It holds the README, the manual,
and every file that they link to, directly or through another page. The manual's index is also the navigation.
"""

import posixpath
import re
from collections.abc import Iterator
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page

ROOT = Path(__file__).resolve().parents[1]
HOME = "README.md"
MANUAL = "runtime/docs"
INDEX = f"{MANUAL}/README.md"
SERVED_UNCHANGED = {".md", ".png", ".svg", ".css"}
LINK_TARGET = re.compile(r"(?<=\]\()(?!\w+:)[^)#\s]+")
CODE_BLOCK = re.compile(r"(^```.*?^```)", re.MULTILINE | re.DOTALL)
NESTED_ITEM_INDENT = re.compile(r"^ +(?=- )", re.MULTILINE)


def on_files(files: Files, config: MkDocsConfig) -> Files:
    manual = [file for file in files if file.src_dir == config.docs_dir]
    for file in manual:
        files.remove(file)
    paths = [HOME, *(f"{MANUAL}/{file.src_uri}" for file in manual)]
    while paths:
        path = paths.pop()
        # MkDocs reports a link to a file that does not exist.
        if files.get_file_from_path(site_path(path)) or not (ROOT / path).exists():
            continue
        file = site_file(path, config)
        files.append(file)
        if is_page(path):
            paths.extend(linked_paths(path, file.content_string))
    config.nav = navigation()
    return files


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    folder = posixpath.dirname(page.file.src_uri)

    def on_site(target: re.Match[str]) -> str:
        """A link to a source file or a folder leads to the page that shows it."""
        path = resolve(folder, target[0])
        return posixpath.relpath(site_path(path), folder or ".") if (ROOT / path).exists() else target[0]

    def adapt(prose: str) -> str:
        # CommonMark nests a list at two spaces, and Python-Markdown at four.
        return NESTED_ITEM_INDENT.sub(r"\g<0>\g<0>", LINK_TARGET.sub(on_site, prose))

    return "".join(part if part.startswith("```") else adapt(part) for part in CODE_BLOCK.split(markdown))


def navigation() -> list[object]:
    """Give each heading of the index a section. A page is listed in the last section that links to it."""
    opening, *sections = re.split(r"^## ", (ROOT / INDEX).read_text(encoding="utf-8"), flags=re.MULTILINE)
    listed = {HOME, INDEX}
    entries: list[object] = []
    for section in reversed(sections):
        pages = [path for path in dict.fromkeys(linked_paths(INDEX, section)) if path not in listed]
        listed.update(pages)
        if pages:
            entries.insert(0, {section.partition("\n")[0]: [site_path(path) for path in pages]})
    first = [site_path(path) for path in dict.fromkeys(linked_paths(INDEX, opening)) if path not in listed]
    return [{"Overview": HOME}, {"Contents": INDEX}, *first, *entries]


def site_file(path: str, config: MkDocsConfig) -> File:
    source = ROOT / path
    # The build fails on a page of the manual that the index leaves out.
    inclusion = InclusionLevel.INCLUDED if path.startswith(f"{MANUAL}/") else InclusionLevel.NOT_IN_NAV
    if source.suffix in SERVED_UNCHANGED:
        return File.generated(config, path, abs_src_path=str(source), inclusion=inclusion)
    body = folder_listing(source) if source.is_dir() else code_block(source)
    return File.generated(config, site_path(path), content=f"# {path}\n\n{body}\n", inclusion=inclusion)


def folder_listing(folder: Path) -> str:
    names = sorted(child.name for child in folder.iterdir() if not child.name.startswith((".", "__")))
    return "\n".join(f"- [`{name}`]({folder.name}/{name})" for name in names)


def code_block(source: Path) -> str:
    language = source.suffix.removeprefix(".") or source.name.lower()
    return f"``````{language}\n{source.read_text(encoding='utf-8')}``````"


def is_page(path: str) -> bool:
    """Whether the links in it are followed. What looks like a link in source code is none."""
    return path.endswith(".md") or (ROOT / path).is_dir()


def site_path(path: str) -> str:
    return path if Path(path).suffix in SERVED_UNCHANGED else f"{path}.md"


def linked_paths(path: str, markdown: str) -> Iterator[str]:
    for target in LINK_TARGET.findall(markdown):
        yield resolve(posixpath.dirname(path), target)


def resolve(folder: str, target: str) -> str:
    return posixpath.normpath(posixpath.join(folder, target))
