"""Writes the generated pages of docs/reference/.

python -m tools.references            # write them
python -m tools.references --check    # write nothing; fail if a page is out of date
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from tools.references import commands, configs, served

FOLDER = Path(__file__).resolve().parents[2] / "docs" / "reference"
NOTICE = "<!-- Written by `python -m tools.references`: change the declarations, not this page. -->\n"


def main() -> int:
    parser = argparse.ArgumentParser(description="Write the generated pages of docs/reference.")
    parser.add_argument("--check", action="store_true", help="write nothing; fail if a page is out of date")
    check = parser.parse_args().check
    pages = {
        "commands.md": commands.page(),
        "server-properties.md": configs.server_properties(),
        "zoo-cfg.md": configs.zoo_cfg(),
        **served.pages(),
    }
    status = 0
    for name, blocks in pages.items():
        path, text = FOLDER / name, NOTICE + "\n\n".join(blocks) + "\n"
        if path.exists() and path.read_text("utf-8") == text:
            continue
        if check:
            print(f"docs/reference/{name} is out of date: run python -m tools.references")
            status = 1
        else:
            path.write_text(text, "utf-8")
    return status


if __name__ == "__main__":
    sys.exit(main())
