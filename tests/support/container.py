"""What the entry point of the container image makes of variables, without a process."""

from __future__ import annotations

import os
from pathlib import Path
from unittest import mock

from corral.ops.container.broker import plan_broker


def broker_of(variables, *file):
    """The configuration that `corral broker` reads when the entry point starts it."""
    environment = dict(variables)
    arguments = plan_broker(environment, file).arguments
    with mock.patch.dict(os.environ, environment):
        return (arguments._replace(properties=Path(*file)) if file else arguments).read()
