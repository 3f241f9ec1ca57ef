"""Operations on running services, without a command line: the ``corral`` command and Python programs call them."""
