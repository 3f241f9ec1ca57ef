import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Share groups of Apache's Java client: a topic as a queue. The argument is the broker's address. */
public final class KafkaShares {
    private static String brokers;

    private KafkaShares() {}

    private static KafkaShareConsumer<String, String> worker(String group) {
        KafkaShareConsumer<String, String> made = new KafkaShareConsumer<>(
                Map.of("bootstrap.servers", brokers, "group.id", group, "share.acknowledgement.mode", "explicit"),
                new StringDeserializer(),
                new StringDeserializer());
        made.subscribe(List.of(group));
        return made;
    }

    /** A topic with as many records, which the group of the same name reads from its start. */
    private static void prepare(Admin admin, String name, int records) throws Exception {
        Checks.create(() -> admin.createTopics(List.of(new NewTopic(name, 2, (short) 1))).all().get());
        admin.incrementalAlterConfigs(Map.of(
                        new ConfigResource(ConfigResource.Type.GROUP, name),
                        List.of(new AlterConfigOp(
                                new ConfigEntry("share.auto.offset.reset", "earliest"), AlterConfigOp.OpType.SET))))
                .all()
                .get();
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(
                Map.of("bootstrap.servers", brokers), new StringSerializer(), new StringSerializer())) {
            for (int number = 0; number < records; number++) {
                producer.send(new ProducerRecord<>(name, number % 2, null, "" + number));
            }
        }
    }

    /** The next records of a worker. */
    private static List<ConsumerRecord<String, String>> some(KafkaShareConsumer<String, String> worker)
            throws Exception {
        List<ConsumerRecord<String, String>> found = new ArrayList<>();
        Checks.eventually("there are records", () -> {
            worker.poll(Duration.ofMillis(200)).forEach(found::add);
            return !found.isEmpty();
        });
        return found;
    }

    public static void main(String[] arguments) throws Exception {
        brokers = arguments[0];
        Checks checks = new Checks();
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", brokers))) {
            checks.check("workers get each record once", () -> {
                prepare(admin, "jobs", 500);
                Map<String, Integer> seen = new TreeMap<>();
                try (KafkaShareConsumer<String, String> one = worker("jobs");
                        KafkaShareConsumer<String, String> two = worker("jobs")) {
                    Checks.eventually("all is done", () -> {
                        for (KafkaShareConsumer<String, String> worker : List.of(one, two)) {
                            for (ConsumerRecord<String, String> record : worker.poll(Duration.ofMillis(50))) {
                                seen.merge(record.value(), 1, Integer::sum);
                                worker.acknowledge(record, AcknowledgeType.ACCEPT);
                            }
                            worker.commitSync().values().forEach(error -> Checks.that(error.isEmpty(), "" + error));
                        }
                        return seen.size() == 500;
                    });
                }
                Checks.that(seen.values().stream().allMatch(count -> count == 1), "no record came twice");
            });
            checks.check("released records come again, rejected ones do not", () -> {
                prepare(admin, "picky", 2);
                try (KafkaShareConsumer<String, String> worker = worker("picky")) {
                    Map<String, Integer> deliveries = new TreeMap<>();
                    Checks.eventually("the released record came three times", () -> {
                        for (ConsumerRecord<String, String> record : worker.poll(Duration.ofMillis(100))) {
                            int count = record.deliveryCount().get();
                            deliveries.put(record.value(), count);
                            boolean isRejected = record.value().equals("1");
                            worker.acknowledge(record, isRejected ? AcknowledgeType.REJECT
                                    : count < 3 ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT);
                        }
                        worker.commitSync();
                        return deliveries.getOrDefault("0", 0) == 3;
                    });
                    Checks.equal(Map.of("0", 3, "1", 1), deliveries);
                    Checks.equal(0, worker.poll(Duration.ofMillis(300)).count());
                }
            });
            checks.check("what a worker leaves unfinished goes to the next", () -> {
                prepare(admin, "left", 1);
                try (KafkaShareConsumer<String, String> first = worker("left")) {
                    Checks.equal("0", some(first).get(0).value());
                }
                try (KafkaShareConsumer<String, String> second = worker("left")) {
                    Checks.equal((short) 2, some(second).get(0).deliveryCount().get());
                }
            });
            checks.check("a new broker knows what is finished", () -> {
                prepare(admin, "lasting", 10);
                try (KafkaShareConsumer<String, String> worker = worker("lasting")) {
                    for (int left = 10; left > 0; ) {
                        for (ConsumerRecord<String, String> record : some(worker)) {
                            boolean isLast = record.value().equals("9");
                            worker.acknowledge(record, isLast ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT);
                            left -= isLast && record.deliveryCount().get() > 1 ? 0 : 1;
                        }
                        worker.commitSync();
                    }
                }
                checks.ask("restart");
                try (KafkaShareConsumer<String, String> worker = worker("lasting")) {
                    List<ConsumerRecord<String, String>> found = some(worker);
                    Checks.equal(1, found.size());
                    Checks.equal("9", found.get(0).value());
                }
            });
            checks.run();
        }
    }
}
