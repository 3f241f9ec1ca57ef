import io.debezium.embedded.Connect;
import io.debezium.engine.ChangeEvent;
import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import io.debezium.engine.format.JsonByteArray;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.Properties;
import java.util.stream.Collectors;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.header.internals.RecordHeaders;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.connect.header.Header;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.storage.Converter;
import org.apache.kafka.connect.storage.SimpleHeaderConverter;

/**
 * Runs Debezium's embedded engine with the settings in the arguments (KEY=VALUE), until it is killed.
 *
 * <p>Prints a line of JSON for each record. With the setting "brokers", it produces the records instead. With
 * "registry" they are Avro, for which the class path must have Confluent's converter.
 */
public final class DebeziumRecords {
    public static void main(String[] arguments) throws ReflectiveOperationException {
        Properties settings = new Properties();
        for (String argument : arguments) {
            String[] parts = argument.split("=", 2);
            settings.setProperty(parts[0], parts[1]);
        }
        if (settings.containsKey("registry")) {
            producingAvro(settings).run();
        } else {
            (settings.containsKey("brokers") ? producing(settings) : printing(settings)).run();
        }
        System.exit(1);
    }

    private static Runnable printing(Properties settings) {
        PrintStream out = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        return DebeziumEngine.create(Json.class, Json.class, Json.class).using(settings).using(DebeziumRecords::ended)
            .notifying(record -> {
                String headers = record.headers().stream()
                    .map(header -> "\"" + header.getKey() + "\":" + header.getValue())
                    .collect(Collectors.joining(","));
                out.printf("[\"%s\",%s,%s,{%s}]%n", record.destination(), record.key(), record.value(), headers);
            }).build();
    }

    private static KafkaProducer<byte[], byte[]> producer(Properties settings) {
        // The producer settings of Debezium's guide for a high throughput.
        Map<String, Object> tuning =
            Map.of("bootstrap.servers", settings.get("brokers"), "batch.size", 1_000_000, "linger.ms", 5);
        return new KafkaProducer<>(tuning, new ByteArraySerializer(), new ByteArraySerializer());
    }

    private static Runnable producing(Properties settings) {
        var producer = producer(settings);
        return DebeziumEngine.create(JsonByteArray.class).using(settings).using(DebeziumRecords::ended)
            .notifying((records, committer) -> {
                for (ChangeEvent<byte[], byte[]> record : records) {
                    producer.send(new ProducerRecord<>(record.destination(), record.key(), record.value()));
                    committer.markProcessed(record);
                }
                committer.markBatchFinished();
            }).build();
    }

    /** Converts records as a worker of Kafka Connect does. */
    private static Runnable producingAvro(Properties settings) throws ReflectiveOperationException {
        var producer = producer(settings);
        Converter keys = avroConverter(settings, true);
        Converter values = avroConverter(settings, false);
        var headerConverter = new SimpleHeaderConverter();
        return DebeziumEngine.create(Connect.class).using(settings).using(DebeziumRecords::ended)
            .notifying((events, committer) -> {
                for (ChangeEvent<SourceRecord, SourceRecord> event : events) {
                    SourceRecord record = event.value();
                    String topic = record.topic();
                    var headers = new RecordHeaders();
                    for (Header header : record.headers()) {
                        // The engine for JSON does not send the others either.
                        if (!header.key().startsWith("__debezium.context.")) {
                            headers.add(header.key(),
                                headerConverter.fromConnectHeader(topic, header.key(), header.schema(), header.value()));
                        }
                    }
                    byte[] key = keys.fromConnectData(topic, headers, record.keySchema(), record.key());
                    byte[] value = values.fromConnectData(topic, headers, record.valueSchema(), record.value());
                    producer.send(new ProducerRecord<>(topic, null, key, value, headers));
                    committer.markProcessed(event);
                }
                committer.markBatchFinished();
            }).build();
    }

    private static Converter avroConverter(Properties settings, boolean isKey) throws ReflectiveOperationException {
        var converter =
            (Converter) Class.forName("io.confluent.connect.avro.AvroConverter").getConstructor().newInstance();
        converter.configure(Map.of("schema.registry.url", settings.get("registry")), isKey);
        return converter;
    }

    private static void ended(boolean success, String message, Throwable error) {
        System.err.println(message);
        if (error != null) {
            error.printStackTrace();
        }
    }
}
