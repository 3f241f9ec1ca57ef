"""`corral move metadata` between two small clusters. The takeover's test runs it against Apache Kafka."""

from click.testing import CliRunner

from corral.cli.main import corral
from corral.kafka.admin import results
from corral.kafka.admin.acls import AclBinding
from corral.kafka.security.acls import Entry, Operation, Pattern, PatternType, Permission, ResourceType
from corral.move import cluster_metadata
from corral.testing import Broker
from tests.support.move.commands import create, run, write


def config(broker, *arguments):
    result = CliRunner().invoke(corral, ["config", *arguments, "--all-brokers", "-b", broker.address])
    assert result.exit_code == 0, result.output
    return result.output


def test_defaults_are_not_copied_over_topics_that_only_the_target_has():
    with Broker() as source, Broker() as target:

        def metadata(*options):
            return run((source, target), "move", "metadata", *options, has_topic=False)

        config(source, "alter", "--set", "log.retention.ms=12345")
        assert "To copy: log.retention.ms=12345 of all brokers" in metadata("--dry-run")
        create(target, "own")
        assert "topics that only the target has, such as own" in metadata()
        assert "12345" not in config(target, "describe")
        create(source, "own")
        assert "Copied: log.retention.ms=12345 of all brokers" in metadata()
        assert "12345" in config(target, "describe")


def test_a_group_without_configs_is_no_error_but_what_acls_forbid_is(monkeypatch):
    async def list_as_kafka(_):
        return ["emptied"]

    monkeypatch.setattr(cluster_metadata, "list_configured_groups", list_as_kafka)
    settings = {
        "authorizer_class_name": "kafka.security.authorizer.AclAuthorizer",
        "allow_everyone_if_no_acl_found": True,
    }
    with Broker(**settings) as source, Broker() as target:
        arguments = ((source, target), "move", "metadata", "--dry-run")
        assert "emptied" not in run(*arguments, has_topic=False)
        acl = ["acl", "add", "--group", "emptied", "--allow-principal", "User:ann", "-b", source.address]
        assert CliRunner().invoke(corral, acl).exit_code == 0
        assert "cannot read the configs of" in run(*arguments, status=1, has_topic=False)
        create(target, "denied", 2)
        write(target, "denied", range(3))
        for rule in (["--allow-principal", "User:*"], ["--deny-principal", "User:*", "--operation", "Write"]):
            acl = ["acl", "add", "--topic", "denied", *rule, "-b", source.address]
            assert CliRunner().invoke(corral, acl).exit_code == 0
        assert "this user lacks the ACL Write" in run((target, source), "denied", "run", "--once", status=1)
        create(source, "shown")
        acl = ["acl", "add", "--topic", "hidden", "--allow-principal", "User:ann", "-b", source.address]
        assert CliRunner().invoke(corral, acl).exit_code == 0
        run((source, target), "shown", "run", "--once", "--topic", "hidden", "--topic", "misspelt", status=1)
        output = run((source, target), "shown", "verify", status=1, has_topic=False)
        assert "Error: hidden is not compared" in output
        assert f"Warning: not compared: {source.address} has no topic misspelt" in output

        # The first ACL of the cluster shuts this user out, and the others need several requests.
        async def describe(*_):
            entries = [Entry(f"User:{name}", "*", Operation.ALL, Permission.ALLOW) for name in ("ann", "bob")]
            resources = (ResourceType.CLUSTER, "kafka-cluster"), (ResourceType.TOPIC, "last")
            return [AclBinding(Pattern(*each, PatternType.LITERAL), entry) for each in resources for entry in entries]

        monkeypatch.setattr(cluster_metadata, "describe_acls", describe)
        monkeypatch.setattr(results, "_METADATA_RECORDS", 1)
        assert run((target, source), "move", "metadata", has_topic=False).count("Copied: ACL") == 4
