"""`corral move metadata` between two small clusters. The takeover's test runs it against Apache Kafka."""

from click.testing import CliRunner

from corral.cli.main import corral
from corral.testing import Broker
from tests.support.move.commands import create, run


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
