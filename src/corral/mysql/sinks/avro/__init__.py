"""Change records in Avro, with the schemas that Debezium has with Confluent's converter."""
