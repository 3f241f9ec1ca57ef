"""Text files in the encodings in which people save them."""

from __future__ import annotations

import pytest

from corral.system.settings.text_files import text_of


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_utf_8_is_read_with_and_without_a_mark(encoding: str) -> None:
    assert text_of("name = Zürich\r\n".encode(encoding)) == "name = Zürich\r\n"


@pytest.mark.parametrize(
    ("encoding", "problem"),
    [("utf-16", "it is in UTF-16"), ("utf-16-le", "it is in UTF-16"), ("iso-8859-1", "line 2 is not in UTF-8")],
)
def test_other_encodings_are_named(encoding: str, problem: str) -> None:
    with pytest.raises(ValueError, match=problem):
        text_of("# a comment\nname = Zürich\n".encode(encoding))
