"""The parsers for users' documents give what the libraries give, up to their limits."""

import json
import tomllib

import pytest
import yaml

from corral.system.documents import NESTING_MAX, LimitError, check_json, parse_json, parse_toml, parse_yaml

NOISE = "[{." * 1000


@pytest.mark.parametrize(
    ("parse", "nest"),
    [
        (parse_json, lambda levels: "[" * levels + "1" + "]" * levels),
        (parse_toml, lambda levels: "a = " + "[" * (levels - 1) + "1" + "]" * (levels - 1)),
        (parse_toml, lambda levels: "a = " + "{a = " * (levels - 1) + "1" + "}" * (levels - 1)),
        (parse_toml, lambda levels: f"[{'a.' * 99}a]\n" + "a." * (levels - 101) + "a = 1"),
        (parse_yaml, lambda levels: "- " * levels + "1"),
    ],
)
def test_the_limit_on_the_depth_is_exact(parse, nest):
    assert parse(nest(NESTING_MAX))
    with pytest.raises(LimitError, match="deeper than 200 levels"):
        parse(nest(NESTING_MAX + 1))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_brackets_in_json_strings_do_not_count(encoding):
    value = {'\\"': [NOISE, '"' + NOISE, "\\", "grün" + NOISE]}
    assert parse_json(json.dumps(value, ensure_ascii=False).encode(encoding)) == value


def test_brackets_and_dots_in_toml_strings_comments_and_numbers_do_not_count():
    text = f"""# it's {NOISE}
        a = "\\"{NOISE}"
        b = '{NOISE}\\'
        c = \"\"\"" {NOISE}
        ""{NOISE}\"\"\"\"
        d = '''{NOISE}'
        {NOISE}''''
        e = [{"1.5, " * 1000}]  # "{NOISE}
    """
    assert parse_toml(text) == tomllib.loads(text)


def test_yaml_aliases_and_merges_work():
    text = "a: &a {k: [1, 2]}\nb: {<<: *a, l: *a}\n"
    assert parse_yaml(text) == yaml.safe_load(text)
    assert parse_yaml("# nothing") is None


def test_values_are_counted_outside_of_strings():
    check_json(json.dumps(["," * 100] * 10), values_max=10)
    for value in ([0] * 11, [""] * 30):
        with pytest.raises(LimitError, match="more than 10 values"):
            check_json(json.dumps(value), values_max=10)
