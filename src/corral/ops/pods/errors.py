"""The error that ends a Job of the chart for good."""

from corral.ops.errors import OpsError


class FinalError(OpsError):
    """Another attempt would fail in the same way, so Kubernetes is told to make none."""
