"""The settings that administrators give to single groups."""

import pytest

from corral.kafka.groups.config import GroupConfig
from corral.kafka.groups.settings import COPY_DEAD_LETTERS, GroupSettings, check_group_setting


@pytest.mark.parametrize("key", ["share.renew.acknowledge.enable", COPY_DEAD_LETTERS])
def test_booleans_may_have_any_case(key):
    check_group_setting(GroupConfig(), key, "True")
    assert GroupSettings(GroupConfig(), lambda _: {key: "True"}).text("g", key) == "true"
