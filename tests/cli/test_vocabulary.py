"""All commands share their words. These tests walk the whole command tree, so they cover new commands, too."""

from __future__ import annotations

import json
import re
from collections import defaultdict

import click
import pytest
from click.testing import CliRunner

from corral.cli.combinations import RULES, find_parameter
from corral.cli.main import corral
from corral.cli.vocabulary import TERMS, ClusterName
from tests.support.paths import REPOSITORY

SYNONYMS = {
    "--bootstrap-server": "--bootstrap --broker-address --kafka-address",
    "--zookeeper": "--zk --ensemble --zookeeper-connect",
    "--address": "--bind --listen",
    "--yes": "--assume-yes --no-confirm --confirm",
    "--dry-run": "--dryrun --preview --validate-only",
    "--json": "--as-json --output-json",
    "--data-dir": "--datadir --data-directory",
    "--schema-registry": "--registry --schema-registry-url",
    "--log-level": "--loglevel",
}
DESTRUCTIVE = re.compile(r"delete|remove|trim|purge|restore|drop|reset|rewind|skip")
ONLY_ADDS = {"tiers restore"}


def walk(command=corral, words=()):
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from walk(command.get_command(context, name), (*words, name))
    else:
        yield " ".join(words), command


def options():
    return [(name, option) for name, command in walk() for option in command.params if isinstance(option, click.Option)]


def run(*words):
    return CliRunner().invoke(corral, list(map(str, words)))


def test_a_term_has_all_its_spellings_and_shows_the_usual_ones():
    commands = dict(walk())
    for name, option in options():
        for term in (term for term in TERMS if term.matches(option)):
            shown, _ = option.get_help_record(click.Context(commands[name])) or (term.shown[-1], "")
            spellings = set(re.findall(r"(?<![\w\[])-[\w-]+", shown))
            assert term.shown[-1] in spellings, name
            assert spellings <= set(term.shown), name
            assert all(find_parameter(commands[name], spelling) for spelling in (*term.shown, *term.aliases)), name
            assert term.type is None or option.type is term.type, f"{name} {term.shown[-1]} needs no type of its own"


def test_messages_and_docs_use_no_alias():
    aliases = "|".join(alias for term in TERMS for alias in term.aliases if alias.startswith("--"))
    # An alias that is a whole string declares an option.
    mention = re.compile(rf'(?:{aliases})(?![\w"-])|corral shell -server')
    about_aliases = (REPOSITORY / "docs/reference/options.md", REPOSITORY / "src/corral/cli/vocabulary.py")
    generated = REPOSITORY / "docs/reference/commands.md"
    for pattern in ("README.md", "docs/**/*.md", "src/**/*.py", "src/**/*.js"):
        for path in set(REPOSITORY.glob(pattern)) - {generated, *about_aliases}:
            assert mention.findall(path.read_text("utf-8")) == [], path


def test_no_command_invents_a_synonym():
    usual = {synonym: word for word, synonyms in SYNONYMS.items() for synonym in synonyms.split()}
    for name, option in options():
        assert option.opts[0] not in usual, f"{name}: write {usual.get(option.opts[0])}"


def test_a_spelling_is_a_flag_everywhere_or_nowhere():
    kinds = defaultdict(dict)
    for name, option in options():
        for spelling in option.opts:
            if spelling.startswith("--"):
                kinds[spelling][option.is_flag] = name
    assert {spelling: names for spelling, names in kinds.items() if len(names) > 1} == {}


def test_destructive_commands_can_ask():
    for name, command in walk():
        if DESTRUCTIVE.fullmatch(name.split()[-1]) and name not in ONLY_ADDS:
            assert find_parameter(command, "--yes"), f"{name} needs corral.cli.confirmation"


def test_rules_name_options_that_exist():
    commands = dict(walk())
    for name, rules in RULES.items():
        for spelling in " ".join(text for rule in rules for text in rule).split():
            assert find_parameter(commands[name], spelling), (name, spelling)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("cluster init c --at /x", "--at needs --on"),
        ("cluster init c --on none.invalid --host 127.0.0.1", "--address cannot be combined with --on"),
        ("topic reassign t --cancel --brokers 1 -b 127.0.0.1:1", "--cancel cannot be combined with --brokers"),
        ("console --role admin", "--role needs --new-user"),
        ("console --host 0.0.0.0 --role admin", "use --address 0.0.0.0"),
        ("topics", "'topic'?"),
        ("replicator chek", "Did you mean 'check'?"),
    ],
)
def test_what_would_be_ignored_is_refused(line, message, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    result = run(*line.split())
    assert (result.exit_code, message in result.stderr) == (2, True), result.output


def test_whatever_names_a_cluster_does_so_everywhere(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    brokers = run("cluster", "init", "shop", "--brokers", 2, "--servers", 1).stdout.split()[-1]
    first = min(tmp_path.glob("shop/**/server.properties"))
    zookeeper = re.search(r"zookeeper.connect=(.*)", first.read_text())[1]
    as_brokers, as_servers = ClusterName("broker"), ClusterName("server")
    assert (as_brokers("shop"), as_brokers(str(first))) == (brokers, brokers.split(",")[0])
    assert as_servers("shop") == as_servers(str(first)) == zookeeper
    for_console = ClusterName("server", "broker", with_controllers=False)
    nodes = run("cluster", "init", "nodes", "--kraft").stdout.split()[-1]
    assert (for_console("shop"), for_console("nodes")) == (zookeeper, nodes)
    assert set(as_servers("nodes").split(",")).isdisjoint(nodes.split(","))
    (tmp_path / "kafka").mkdir()
    assert as_brokers("kafka") == "kafka"
    assert "./kafka names no broker" in run("topic", "list", "-b", "./kafka").stderr
    for line in ("topic list -b shop", "move plan --from shop --to shop"):
        assert brokers.split(",")[0] in run(*line.split()).stderr
    report = run("doctor", "shop", "--json").stdout
    assert json.loads(report)["target"] == "shop"
    assert all(f"shop/{member}/" in report for member in ("zookeeper/1", "brokers/1", "brokers/2"))
