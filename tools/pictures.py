"""Renews docs/pictures from a demo that has run for some minutes: ``python -m tools.pictures URL``. Needs Pillow."""

import io
import sys

from PIL import Image
from tests.support.console.browser import browser_page

COLOURS = 128
"""With a palette, a picture has a third of the size."""
SCREENS = {
    "overview": ("overview?minutes=5", ".ranking >> nth=4"),
    "group": ("groups/analytics?minutes=5", "tbody"),
    "topic": ("topics/page-views?minutes=5", ".line"),
    "messages": ("topics/page-views%2Fmessages?where=load_ms+%3E+400", ".grid-row"),
    "acls": ("acls", "tbody"),
    "tree": ("tree/%2Fshop%2Fconfig", ".code"),
    "history": ("tree/%2Fshop%2Fconfig", ".history"),
    "health": ("health?minutes=5", ".member"),
    "timeline": ("timeline/orders%3Fsplit%3Dregion", ".line"),
}
"""The address of each picture, and the element that shows that it has loaded."""


def main(url: str) -> None:
    """Write all pictures."""
    with browser_page(height=800) as page:
        for name, (address, element) in SCREENS.items():
            page.goto("about:blank")
            page.goto(f"{url}#/corral/{address}")
            if name == "history":
                page.get_by_role("tab", name="History").click()
            page.locator(element).first.wait_for(state="attached")
            page.wait_for_timeout(1500)
            picture = Image.open(io.BytesIO(page.screenshot())).convert("RGB")
            picture = picture.quantize(COLOURS, Image.Quantize.MAXCOVERAGE, kmeans=2, dither=Image.Dither.NONE)
            picture.save(f"docs/pictures/console-{name}.png", optimize=True)


if __name__ == "__main__":
    main(sys.argv[1])
