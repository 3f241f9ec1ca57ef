"""The directories that the releases wrote as guests open whole: under Apache's controller, and after a takeover."""

import shutil
import subprocess

import pytest

from tests.released.archives import RELEASES, unpack
from tests.released.reading import check_topics_transactions_and_offsets
from tests.released.write_data import CORRAL, LASTING_OFFSETS
from tests.support.interop.kraft_cluster import PATIENT, KraftCluster

pytestmark = pytest.mark.interop


@pytest.mark.parametrize("controller_program", ["java", "corral"])
@pytest.mark.parametrize("release", RELEASES[5:])
def test_a_guest(release, controller_program, tmp_path):
    stored = unpack(release, tmp_path) / "guest"
    cluster = KraftCluster(tmp_path / "cluster", static_voters=True, settings=PATIENT | LASTING_OFFSETS)
    for node in cluster.nodes:
        shutil.rmtree(node.log_dirs[0])
        (stored / str(node.id)).rename(node.log_dirs[0])
    controller, guest = cluster.nodes
    if controller_program == "corral":
        subprocess.run([*CORRAL, "takeover", "--accept-omissions", controller.properties, guest.properties], check=True)
    try:
        controller.launch(controller_program)
        guest.start("corral")
        check_topics_transactions_and_offsets(cluster.servers)
    finally:
        cluster.kill()
