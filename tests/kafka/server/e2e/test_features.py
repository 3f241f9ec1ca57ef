"""Feature levels are checked, stored, and in force."""

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages import consumer_groups, share_groups, streams_groups
from corral.kafka.protocol.messages.cluster import ApiVersionsRequest, FeatureUpdateKey, UpdateFeaturesRequest
from tests.support.kafka.running_broker import KafkaConnection, run, running_broker

UP, DOWN = 1, 2
GROUPS = {"group": 0, "share": 0, "streams": 0}


async def update(client, upgrade_type, *, validate_only=False, **levels):
    """The error message."""
    updates = [
        FeatureUpdateKey(feature=f"{name}.version", max_version_level=level, upgrade_type=upgrade_type)
        for name, level in levels.items()
    ]
    request = UpdateFeaturesRequest(feature_updates=updates, validate_only=validate_only)
    return (await client.ask(request, 2)).error_message


async def described(client):
    response = await client.ask(ApiVersionsRequest(client_software_name="a", client_software_version="1"), 4)
    levels = {each.name.partition(".")[0]: each.max_version_level for each in response.finalized_features}
    return response.finalized_features_epoch, levels


async def refusals(client):
    responses = [
        await client.ask(consumer_groups.ConsumerGroupHeartbeatRequest(group_id="g"), 1),
        await client.ask(share_groups.ShareFetchRequest(group_id="g"), 1),
        await client.ask(streams_groups.StreamsGroupHeartbeatRequest(group_id="g"), 0),
        *(await client.ask(consumer_groups.ConsumerGroupDescribeRequest(group_ids=["g"]), 1)).groups,
    ]
    return [response.error_code == ErrorCode.UNSUPPORTED_VERSION for response in responses]


def test_levels_take_effect_and_survive_a_restart(tmp_path):
    async def disable():
        async with running_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
            before = await described(client)
            assert "this is a downgrade" in await update(client, UP, group=0)
            assert "levels are 0 to 2" in await update(client, UP, share=3)
            assert "fixed at 33, because" in await update(client, DOWN, group=0, metadata=30)
            assert await update(client, DOWN, validate_only=True, **GROUPS) is None
            assert await described(client) == before
            assert await update(client, DOWN, transaction=1, **GROUPS) is None
            levels = {"transaction": 1, "eligible": 1, "kraft": 1, "metadata": 33}
            assert await described(client) == (before[0] + 1, levels)

    async def enable():
        async with running_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
            assert await refusals(client) == [True] * 4
            assert "this is an upgrade" in await update(client, DOWN, group=1)
            assert await update(client, UP, group=1, share=1) is None
            assert await refusals(client) == [False, False, True, False]

    run(disable())
    run(enable())
