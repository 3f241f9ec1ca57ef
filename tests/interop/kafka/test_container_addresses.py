"""Members that name themselves 0.0.0.0, as set-ups for containers write it, each on a machine of its own."""

from __future__ import annotations

import pytest

from tests.support.interop.networks import Namespaces
from tests.support.interop.peers import PROBE_LIMIT_S, START_LIMIT_S, ApacheServer, CorralServer
from tests.support.interop.real_ensemble import SETTINGS, RealEnsemble
from tests.support.waiting import wait_until


class Containers(RealEnsemble):
    """An ensemble whose last member is of the ``kind``; the others are Corral's."""

    def _member(self, sid, kind):
        place = self.network.places[sid]
        own = {f"server.{sid}": f"0.0.0.0:{place.quorum_port}:{place.election_port}"}
        return (kind if sid == max(self.sids) else CorralServer)(
            self._directory / f"member-{sid}",
            {**self._settings, **own},
            port=place.client_port,
            host=place.host,
            within=place.within,
        )

    def start(self, *sids):
        """At first the last member alone, until it answers: so it leads, because it has the largest number.

        One of Apache's that joins others with a newer configuration may stop its election just when that ends. It
        follows then, but never again tells others who leads.
        """
        last = max(self.sids)
        if len(sids) == len(self.sids):
            super().start(last)
            wait_until(lambda: answers(self.members[last]), "the last member answers", START_LIMIT_S)
            sids = [sid for sid in sids if sid != last]
        super().start(*sids)


def answers(member):
    try:
        return member.four_letter_word("srvr", PROBE_LIMIT_S)
    except OSError:
        return False


@pytest.mark.parametrize("kind", [CorralServer, ApacheServer])
def test_a_restarted_member_joins_again(tmp_path, kind):
    """The last member leads first and tells the others its configuration."""
    with (
        Namespaces(3) as network,
        Containers(tmp_path, network, kind=kind, settings={**SETTINGS, "reconfigEnabled": "true"}) as them,
    ):
        for sid in (1, 2, them.leader()):
            them.kill(sid)
            them.start(sid)
            them.wait_until_all_serve()
