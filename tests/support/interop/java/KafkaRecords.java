import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Records and topics of Apache's Java client. Arguments: the broker's address and a prefix for topics. */
public final class KafkaRecords {
    private KafkaRecords() {}

    public static void main(String[] arguments) {
        String brokers = arguments[0];
        String prefix = arguments[1];
        Checks checks = new Checks();
        checks.check("codecs and acknowledgements", () -> {
            String topic = prefix + "-codecs";
            try (Admin admin = Admin.create(Map.of("bootstrap.servers", brokers))) {
                Checks.create(() -> admin.createTopics(List.of(new NewTopic(topic, 1, (short) 1))).all().get());
            }
            List<String> sent = new ArrayList<>();
            for (String codec : List.of("none", "gzip", "snappy", "lz4", "zstd")) {
                for (String acks : List.of("0", "1", "all")) {
                    Map<String, Object> settings =
                            Map.of("bootstrap.servers", brokers, "acks", acks, "compression.type", codec);
                    try (KafkaProducer<String, String> producer =
                            new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
                        ProducerRecord<String, String> record =
                                new ProducerRecord<>(topic, codec + acks, codec.repeat(50));
                        record.headers().add("codec", codec.getBytes(StandardCharsets.UTF_8));
                        producer.send(record).get();
                    }
                    sent.add(codec + acks + codec.repeat(50) + codec);
                }
            }
            List<String> received = new ArrayList<>();
            try (KafkaConsumer<String, String> consumer = new KafkaConsumer<>(
                    Map.of("bootstrap.servers", brokers), new StringDeserializer(), new StringDeserializer())) {
                List<TopicPartition> partitions = List.of(new TopicPartition(topic, 0));
                consumer.assign(partitions);
                consumer.seekToBeginning(partitions);
                Checks.eventually("all records are read", () -> {
                    consumer.poll(Duration.ofMillis(100)).forEach(record -> received.add(record.key() + record.value()
                            + new String(record.headers().lastHeader("codec").value(), StandardCharsets.UTF_8)));
                    return received.size() >= sent.size();
                });
            }
            sent.sort(null);
            received.sort(null);
            Checks.equal(sent, received);
        });
        checks.check("topics", () -> {
            String topic = prefix + "-topic";
            try (Admin admin = Admin.create(Map.of("bootstrap.servers", brokers))) {
                Checks.create(() -> admin.createTopics(List.of(new NewTopic(topic, 1, (short) 1))).all().get());
                admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(3))).all().get();
                Checks.eventually("it has grown", () -> admin.describeTopics(List.of(topic)).allTopicNames().get()
                        .get(topic).partitions().size() == 3);
                admin.deleteTopics(List.of(topic)).all().get();
                Checks.eventually("it is gone", () -> !admin.listTopics().names().get().contains(topic));
            }
        });
        checks.run();
    }
}
