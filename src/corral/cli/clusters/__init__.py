"""Commands for ensembles and clusters of brokers."""
