"""Admin operations for any cluster that speaks Kafka's protocol, shared by all tools.

Each is a coroutine function that takes a :class:`~corral.kafka.client.client.KafkaClient` and raises ClientError.
An operation on several things returns :class:`~corral.kafka.admin.results.Results`, which has an error or a value for
each. To add one, write a ``send`` function for one broker and hand it to ``results.scatter`` with a route.
"""
