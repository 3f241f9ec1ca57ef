"""Apache Druid's HTTP API over datasources. Begin with :mod:`corral.timeline.http.app`."""
