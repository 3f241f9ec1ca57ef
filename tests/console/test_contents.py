"""How the console reads the data of znodes."""

from __future__ import annotations

import gzip

import pytest

from corral.client import NULL
from corral.console.contents import describe, encode, find_fault
from corral.console.errors import ConsoleError

LAUGHS = '<!DOCTYPE a [<!ENTITY b "ha"><!ENTITY c "&b;&b;&b;">]><a>&c;</a>'


@pytest.mark.parametrize(
    ("data", "kind"),
    [
        (b'{"a": [1]}', "json"),
        (b"[1, 2", "text"),
        (b"a: 1\nb:\n  - 2\n", "yaml"),
        (b"Dear all,\nnote: this is a letter.\nBye", "text"),
        (b"<a b='1'/>", "xml"),
        (LAUGHS.encode(), "text"),
        (b"plain", "text"),
        (b"\x00\x01", "binary"),
        (b"\xff\xfe", "binary"),
        (b"", "text"),
        (NULL, "null"),
        ("🦙 עולם".encode(), "text"),
    ],
)
def test_data_is_recognised_and_kept(data: bytes, kind: str) -> None:
    content = describe(data)
    assert content["format"] == kind
    kept = encode(content)
    assert (kept, kept is NULL) == (data, data is NULL)


def test_gzip_is_undone_and_done_again() -> None:
    content = describe(gzip.compress(b'{"a": 1}'))
    assert (content["gzip"], content["text"], content["format"]) == (True, '{"a": 1}', "json")
    assert gzip.decompress(encode(content)) == b'{"a": 1}'
    assert describe(gzip.compress(b"x")[:-3])["format"] == "binary"
    assert describe(gzip.compress(bytes(9 << 20)))["format"] == "binary"


@pytest.mark.parametrize(
    ("kind", "text", "fault"),
    [
        ("json", '{"a": 1', "line 1, column 8"),
        ("json", "[" * 100_000, "too many levels"),
        ("yaml", "a: 1\n b: [", "line 2, column 3"),
        ("yaml", "a: !!python/object:os.system x", None),
        ("xml", "<a>\n</b>", "line 2, column 3: mismatched tag"),
        ("xml", LAUGHS, "entities are not accepted"),
        ("text", "{", None),
    ],
)
def test_faults_name_their_place(kind: str, text: str, fault: str | None) -> None:
    found = find_fault(kind, text)
    assert found is None if fault is None else fault in (found or "")


def test_the_check_of_yaml_ends_at_the_limit_on_values(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("corral.console.contents.VALUES_MAX", 4)
    assert find_fault("yaml", "[a, b, c]") is None
    assert find_fault("yaml", "[a, b, c, d]") == "it has more than 4 values"


def test_wrong_content_is_refused() -> None:
    with pytest.raises(ConsoleError, match="not base64"):
        encode({"base64": "?"})
    with pytest.raises(ConsoleError, match="half a character"):
        encode({"text": "\ud800"})
