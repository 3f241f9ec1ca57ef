"""``make kubernetes``: the Helm chart's life under a real kubelet, with the images of the Dockerfile."""
