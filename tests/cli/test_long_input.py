"""Input that ``topic produce`` reads in pieces gives the same records as input that it reads at once."""

import io
import json
import random
from types import SimpleNamespace

import pytest

from corral.cli.messaging.records import input_formats, long_json
from corral.cli.messaging.records.input_file import InputError, InputFile
from corral.cli.messaging.records.input_formats import Layout, RecordReader

AS_TEXT = SimpleNamespace(encode_text=lambda _, text: text, encode_json=str, value=None, has_schemas=False)
VALUES = [0, -1.5e300, 123456789, True, None, 'a"\\\n]', "😀" * 9, [], [[1], {}], {"a": [1, "}"], "b": {"c": 1.25}}]


def read(text: str, form: str, layout: Layout = Layout(), limit_bytes: int = 1 << 20) -> list[tuple[str, str]]:  # noqa: B008
    reader = RecordReader(InputFile(io.BytesIO(text.encode()), None, limit_bytes), layout, AS_TEXT)
    return [(reader.location, record.value) for record in getattr(reader, f"read_{form}")()]


@pytest.fixture
def set_pieces(monkeypatch):
    def set_to(characters: int) -> None:
        for module in (input_formats, long_json):
            monkeypatch.setattr(module, "PIECE_CHARACTERS", characters)

    return set_to


@pytest.mark.parametrize("seed", range(20))
def test_json(seed, set_pieces):
    rng = random.Random(seed)
    documents = [rng.choice([rng.choice(VALUES), rng.choices(VALUES, k=rng.randrange(20))]) for _ in range(8)]
    text = "".join(
        json.dumps(each, indent=rng.choice([None, 1])) + rng.choice([" ", "\n", "\n\n"]) for each in documents
    )
    expected = read(text, "json")
    assert [json.loads(value) for _, value in expected] == [
        record for each in documents for record in (each if isinstance(each, list) else [each])
    ]
    for characters in (1, 7, 50, 200):
        set_pieces(characters)
        assert read(text, "json") == expected


@pytest.mark.parametrize(
    "text", ["[1, 2", "[1, 2,", "[1, 2,]", "[1 2]", '[1, {"a": ]', '[1, "a', "[1, 2]]", "[1, tru]"]
)
def test_a_long_array_that_is_not_json_is_refused(text, set_pieces):
    set_pieces(3)
    with pytest.raises(InputError, match="it is not JSON"):
        read(text, "json")


def test_the_limit_is_for_an_element_and_not_for_its_array(set_pieces):
    set_pieces(20)
    assert len(read(json.dumps(["x" * 98] * 50), "json", limit_bytes=100)) == 50
    with pytest.raises(InputError, match="larger than the limit of 100 bytes"):
        read(json.dumps(["x", "x" * 99]), "json", limit_bytes=100)


@pytest.mark.parametrize("delimiter", ["|", "aa", "\n--\n", "aba"])
def test_delimiters(delimiter, set_pieces):
    text = "".join(random.Random(1).choices(["a", "b", "|", "\n", "--", "\r", delimiter], k=500)) + "end"
    for characters in (1, 2, 3, 50):
        set_pieces(characters)
        assert [value for _, value in read(text, "lines", Layout(delimiter), 200)] == text.split(delimiter)
