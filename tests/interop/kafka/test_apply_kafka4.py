"""``corral apply`` and ``corral export`` against Apache Kafka 4."""

import pytest

from tests.support.cli.declarations import SECURED, Commands, check_life
from tests.support.interop.kraft_broker import KraftBroker

pytestmark = pytest.mark.interop


def test_life_of_declarations(tmp_path):
    kafka = KraftBroker(tmp_path, **SECURED)
    logins = kafka.add_listener("USERS")
    with kafka:
        check_life(Commands(kafka.address, tmp_path), logins)
