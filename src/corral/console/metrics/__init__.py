"""The recent past of a cluster's figures, which the charts show."""
