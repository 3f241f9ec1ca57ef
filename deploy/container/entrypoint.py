#!/opt/corral/bin/python
"""Starts what a container is for; see :mod:`corral.cli.container.main`."""

from corral.cli.container.main import main

if __name__ == "__main__":
    main()
