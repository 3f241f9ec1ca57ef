"""The generated references say what the code declares, and every link in the manual leads somewhere."""

from __future__ import annotations

import re
import subprocess
import sys

from tests.support.paths import REPOSITORY

PAGES = [*REPOSITORY.glob("*.md"), *(page for top in ("docs", "bench") for page in (REPOSITORY / top).rglob("*.md"))]
PRINTED_BY_RELEASES = (
    "docs/kafka/controllers.md",
    "docs/kafka/tiers-problems.md",
    "docs/operations/alerts.md",
    "docs/operations/helm-changes.md#fixed-values",
    "docs/operations/securing-ensemble.md",
    "docs/operations/securing.md",
)


def test_the_references_are_up_to_date():
    command = [sys.executable, "-m", "tools.references", "--check"]
    done = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def prose(page):
    return re.sub(r"(?ms)^ *```.*?^ *```", "", page.read_text("utf-8"))


def anchors(page):
    headings = re.findall(r"(?m)^#+ (.*)$", prose(page))
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_links_lead_to_files_and_headings():
    broken = []
    for page in PAGES:
        for path, anchor in re.findall(r"\]\((?!\w+:)([^)#\s]*)#?([^)\s]*)\)", prose(page)):
            target = page.parent / path if path else page
            if not target.exists() or (anchor and anchor not in anchors(target)):
                broken.append(f"{page.relative_to(REPOSITORY)}: {path}#{anchor}")
    assert not broken, "\n".join(broken)


def test_pages_that_programs_name_exist():
    """Messages, alerts and the chart link to the manual, and so do those of releases that are still installed."""
    files = [path for top in ("src", "deploy", "examples") for path in (REPOSITORY / top).rglob("*")]
    texts = [path.read_text("utf-8") for path in files if path.suffix in (".py", ".yaml", ".tpl", ".txt", ".js")]
    links = re.findall(r"(docs/[\w/.-]+\.md)#?([\w-]*)", " ".join([*texts, *PRINTED_BY_RELEASES]))
    assert len(links) > len(PRINTED_BY_RELEASES)
    broken = [
        (path, anchor)
        for path, anchor in links
        if not (REPOSITORY / path).exists() or (anchor and anchor not in anchors(REPOSITORY / path))
    ]
    assert broken == []


def test_the_index_lists_every_page():
    docs = REPOSITORY / "docs"
    listed = {docs / path for path in re.findall(r"\]\(([^)#]+)", prose(docs / "README.md"))}
    assert set(docs.rglob("*.md")) - listed == {docs / "README.md"}
