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
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Runs Debezium's embedded engine with the settings in the arguments (KEY=VALUE), until it is killed.
 *
 * <p>Prints a line of JSON for each record. With the setting "brokers", it produces the records instead.
 */
public final class DebeziumRecords {
    public static void main(String[] arguments) {
        Properties settings = new Properties();
        for (String argument : arguments) {
            String[] parts = argument.split("=", 2);
            settings.setProperty(parts[0], parts[1]);
        }
        (settings.containsKey("brokers") ? producing(settings) : printing(settings)).run();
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

    private static Runnable producing(Properties settings) {
        // The producer settings of Debezium's guide for a high throughput.
        Map<String, Object> tuning =
            Map.of("bootstrap.servers", settings.get("brokers"), "batch.size", 1_000_000, "linger.ms", 5);
        var producer = new KafkaProducer<>(tuning, new ByteArraySerializer(), new ByteArraySerializer());
        return DebeziumEngine.create(JsonByteArray.class).using(settings).using(DebeziumRecords::ended)
            .notifying((records, committer) -> {
                for (ChangeEvent<byte[], byte[]> record : records) {
                    producer.send(new ProducerRecord<>(record.destination(), record.key(), record.value()));
                    committer.markProcessed(record);
                }
                committer.markBatchFinished();
            }).build();
    }

    private static void ended(boolean success, String message, Throwable error) {
        System.err.println(message);
        if (error != null) {
            error.printStackTrace();
        }
    }
}
