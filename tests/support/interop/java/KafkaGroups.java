import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.regex.Pattern;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ConsumerGroupDescription;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Consumer groups of Apache's Java client. Arguments: the broker's address and the group protocol. */
public final class KafkaGroups {
    private static final int PARTITIONS = 4;
    private static final int RECORDS = 200;

    private static String brokers;
    private static String protocol;

    private KafkaGroups() {}

    private static KafkaConsumer<String, String> consumer(String group, Map<String, Object> more) {
        Map<String, Object> settings = new HashMap<>(Map.of(
                "bootstrap.servers", brokers,
                "group.id", group,
                "group.protocol", protocol,
                "enable.auto.commit", false,
                "auto.offset.reset", "earliest",
                "metadata.max.age.ms", 500));
        settings.putAll(more);
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    private static void produce(Admin admin, String topic) throws Exception {
        if (!admin.listTopics().names().get().contains(topic)) {
            Checks.create(() -> admin.createTopics(List.of(new NewTopic(topic, PARTITIONS, (short) 1))).all().get());
        }
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(
                Map.of("bootstrap.servers", brokers), new StringSerializer(), new StringSerializer())) {
            for (int number = 0; number < RECORDS; number++) {
                producer.send(new ProducerRecord<>(topic, number % PARTITIONS, null, "" + number));
            }
        }
    }

    /** Polls all consumers in turn until the condition holds. Returns the values of the records. */
    private static List<String> poll(
            List<KafkaConsumer<String, String>> consumers, String what, Checks.Condition condition) throws Exception {
        List<String> values = new ArrayList<>();
        Checks.eventually(what, () -> {
            for (KafkaConsumer<String, String> consumer : consumers) {
                consumer.poll(Duration.ofMillis(50)).forEach(record -> values.add(record.value()));
            }
            return condition.holds();
        });
        return values;
    }

    private static boolean shareAll(List<KafkaConsumer<String, String>> consumers) {
        Set<TopicPartition> all = new HashSet<>();
        int count = 0;
        for (KafkaConsumer<String, String> consumer : consumers) {
            all.addAll(consumer.assignment());
            count += consumer.assignment().size();
            if (consumer.assignment().isEmpty()) {
                return false;
            }
        }
        return count == PARTITIONS && all.size() == PARTITIONS;
    }

    public static void main(String[] arguments) throws Exception {
        brokers = arguments[0];
        protocol = arguments[1];
        Checks checks = new Checks();
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", brokers))) {
            checks.check("members share the partitions, and go on where the group was", () -> {
                produce(admin, "shared");
                try (KafkaConsumer<String, String> one = consumer("sharing", Map.of());
                        KafkaConsumer<String, String> two = consumer("sharing", Map.of())) {
                    one.subscribe(List.of("shared"));
                    two.subscribe(List.of("shared"));
                    poll(List.of(one, two), "both have partitions", () -> shareAll(List.of(one, two)));
                    one.commitSync();
                    two.commitSync();
                }
                checks.ask("restart");
                produce(admin, "shared");
                try (KafkaConsumer<String, String> again = consumer("sharing", Map.of())) {
                    again.subscribe(List.of("shared"));
                    Set<String> seen = new TreeSet<>();
                    seen.addAll(poll(List.of(again), "the end is reached", () -> {
                        for (TopicPartition partition : again.assignment()) {
                            if (again.position(partition) < 2 * RECORDS / PARTITIONS) {
                                return false;
                            }
                        }
                        return again.assignment().size() == PARTITIONS;
                    }));
                    Checks.equal(RECORDS, seen.size());
                }
            });
            checks.check("a static member comes back to its partitions", () -> {
                produce(admin, "static");
                Map<String, Object> named = Map.of("group.instance.id", "first");
                KafkaConsumer<String, String> one = consumer("static", named);
                try (KafkaConsumer<String, String> two = consumer("static", Map.of("group.instance.id", "second"))) {
                    one.subscribe(List.of("static"));
                    two.subscribe(List.of("static"));
                    poll(List.of(one, two), "both have partitions", () -> shareAll(List.of(one, two)));
                    Set<TopicPartition> before = one.assignment();
                    Set<TopicPartition> others = two.assignment();
                    one.close();
                    try (KafkaConsumer<String, String> again = consumer("static", named)) {
                        again.subscribe(List.of("static"));
                        poll(List.of(again, two), "it is back", () -> !again.assignment().isEmpty());
                        Checks.equal(before, again.assignment());
                        Checks.equal(others, two.assignment());
                    }
                }
            });
            checks.check("a pattern finds topics that are created later", () -> {
                try (KafkaConsumer<String, String> one = consumer("pattern", Map.of())) {
                    one.subscribe(Pattern.compile("later-.*"));
                    one.poll(Duration.ofMillis(500));
                    produce(admin, "later-1");
                    poll(List.of(one), "it has the topic", () -> one.assignment().size() == PARTITIONS);
                }
            });
            checks.check("administrators see and change groups", () -> {
                produce(admin, "admin");
                TopicPartition first = new TopicPartition("admin", 0);
                try (KafkaConsumer<String, String> one = consumer("admin", Map.of())) {
                    one.subscribe(List.of("admin"));
                    poll(List.of(one), "it has partitions", () -> one.assignment().size() == PARTITIONS);
                    one.commitSync(Map.of(first, new OffsetAndMetadata(7, "note")));
                    ConsumerGroupDescription seen =
                            admin.describeConsumerGroups(List.of("admin")).all().get().get("admin");
                    Checks.equal(one.assignment(), seen.members().iterator().next().assignment().topicPartitions());
                }
                Checks.that(
                        admin.listConsumerGroups().all().get().stream().anyMatch(group -> group.groupId().equals("admin")),
                        "the group is listed");
                admin.alterConsumerGroupOffsets("admin", Map.of(first, new OffsetAndMetadata(3))).all().get();
                Checks.equal(3L, admin.listConsumerGroupOffsets("admin")
                        .partitionsToOffsetAndMetadata().get().get(first).offset());
                admin.deleteConsumerGroups(List.of("admin")).all().get();
                Checks.that(
                        admin.listConsumerGroups().all().get().stream().noneMatch(group -> group.groupId().equals("admin")),
                        "the group is gone");
            });
            checks.run();
        }
    }
}
