"""Log levels as configs of a running broker."""

import logging

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages import configs
from tests.support.kafka.running_broker import KafkaConnection, run, running_broker

LOGGER = {"resource_type": 8, "resource_name": "0"}


def test_levels_are_set_inherited_and_checked(tmp_path, caplog):
    # This restores both levels after the test.
    caplog.set_level("INFO")
    caplog.set_level("INFO", "corral.kafka.server.phases.identity")

    async def test():
        async with running_broker(tmp_path) as services, await KafkaConnection.open(services) as client:

            async def alter(name, value, *, validate_only=False):
                change = configs.IncrementalAlterConfigsAlterableConfig(
                    name=name, config_operation=int(value is None), value=value
                )
                resource = configs.IncrementalAlterConfigsResource(**LOGGER, configs=[change])
                request = configs.IncrementalAlterConfigsRequest(resources=[resource], validate_only=validate_only)
                return (await client.ask(request, 1)).responses[0].error_code

            assert await alter("root", "ERROR") == await alter("root", "DEBUG", validate_only=True) == 0
            assert await alter("corral.kafka.server.phases.identity", None) == 0
            assert not logging.getLogger("corral.kafka.server.phases.identity").isEnabledFor(logging.WARNING)
            resource = configs.DescribeConfigsResource(**LOGGER, configuration_keys=["root"])
            described = await client.ask(configs.DescribeConfigsRequest(resources=[resource]), 4)
            assert [entry.value for entry in described.results[0].configs] == ["ERROR"]
            assert await alter("root", "LOUD") == await alter("org.apache", "INFO") == ErrorCode.INVALID_CONFIG
            assert await alter("root", None) == ErrorCode.INVALID_REQUEST

    run(test())
