"""Operations on servers, clusters and their files. They neither parse options nor print: ``corral.cli`` does."""
