import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.TransactionDescription;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.InvalidProducerEpochException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Transactions of Apache's Java client, at the broker whose address is given. */
public final class KafkaTransactions {
    private static final int PARTITIONS = 3;

    private static String brokers;

    private KafkaTransactions() {}

    private static KafkaProducer<String, String> producer(String id, int timeoutMs) {
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", brokers,
                "transactional.id", id,
                "transaction.timeout.ms", timeoutMs,
                "max.block.ms", 120_000,
                "delivery.timeout.ms", 120_000,
                "linger.ms", 0);
        KafkaProducer<String, String> made =
                new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        made.initTransactions();
        return made;
    }

    private static KafkaConsumer<String, String> consumer(String group, String level) {
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", brokers,
                "group.id", group,
                "isolation.level", level,
                "enable.auto.commit", false,
                "auto.offset.reset", "earliest");
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    private static void send(KafkaProducer<String, String> producer, String topic, String... values) {
        for (int index = 0; index < values.length; index++) {
            producer.send(new ProducerRecord<>(topic, index % PARTITIONS, null, values[index]));
        }
    }

    /** All values of a topic up to its end, sorted, as a consumer of an isolation level sees them. */
    private static List<String> read(String topic, String level) {
        try (KafkaConsumer<String, String> consumer = consumer("reader", level)) {
            List<TopicPartition> partitions = new ArrayList<>();
            for (int index = 0; index < PARTITIONS; index++) {
                partitions.add(new TopicPartition(topic, index));
            }
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            Map<TopicPartition, Long> ends = consumer.endOffsets(partitions);
            List<String> values = new ArrayList<>();
            while (partitions.stream().anyMatch(each -> consumer.position(each) < ends.get(each))) {
                consumer.poll(Duration.ofMillis(100)).forEach(record -> values.add(record.value()));
            }
            values.sort(null);
            return values;
        }
    }

    /** A commit is answered before its markers are written, and only these let readers see the records. */
    private static void expect(List<String> values, String topic) throws Exception {
        Checks.eventually("all are committed", () -> read(topic, "read_committed").size() >= values.size());
        Checks.equal(values, read(topic, "read_committed"));
    }

    private static void create(String topic) throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", brokers))) {
            Checks.create(() -> admin.createTopics(Set.of(new NewTopic(topic, PARTITIONS, (short) 1))).all().get());
        }
    }

    public static void main(String[] arguments) {
        brokers = arguments[0];
        Checks checks = new Checks();
        checks.check("committed records are read, aborted ones are not", () -> {
            create("a");
            try (KafkaProducer<String, String> producer = producer("a", 60_000)) {
                for (int round = 0; round < 5; round++) {
                    producer.beginTransaction();
                    send(producer, "a", "yes" + round, "also" + round, "too" + round);
                    producer.commitTransaction();
                    producer.beginTransaction();
                    send(producer, "a", "no" + round, "neither" + round);
                    producer.flush();
                    producer.abortTransaction();
                }
            }
            Checks.equal(15, read("a", "read_committed").size());
            Checks.equal(25, read("a", "read_uncommitted").size());
            Checks.that(read("a", "read_committed").stream().noneMatch(each -> each.startsWith("n")), "none aborted");
        });
        checks.check("an open transaction holds committed readers back", () -> {
            create("b");
            try (KafkaProducer<String, String> producer = producer("b", 60_000)) {
                producer.beginTransaction();
                send(producer, "b", "1", "2");
                producer.flush();
                Checks.equal(List.of(), read("b", "read_committed"));
                Checks.equal(List.of("1", "2"), read("b", "read_uncommitted"));
                producer.commitTransaction();
                Checks.eventually("they are read", () -> read("b", "read_committed").size() == 2);
            }
        });
        checks.check("offsets count when the transaction is committed", () -> {
            create("c");
            TopicPartition source = new TopicPartition("c", 0);
            try (KafkaProducer<String, String> producer = producer("c", 60_000);
                    KafkaConsumer<String, String> consumer = consumer("copiers", "read_committed")) {
                producer.beginTransaction();
                send(producer, "c", "1");
                producer.commitTransaction();
                consumer.subscribe(Set.of("c"));
                Checks.eventually("it is consumed", () -> !consumer.poll(Duration.ofMillis(100)).isEmpty());
                Map<TopicPartition, OffsetAndMetadata> offsets = Map.of(source, new OffsetAndMetadata(1));
                producer.beginTransaction();
                producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
                producer.abortTransaction();
                Checks.equal(null, consumer.committed(Set.of(source)).get(source));
                producer.beginTransaction();
                producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
                producer.commitTransaction();
                Checks.equal(1L, consumer.committed(Set.of(source)).get(source).offset());
            }
        });
        checks.check("a new producer fences the old one and aborts its transaction", () -> {
            create("d");
            try (KafkaProducer<String, String> old = producer("d", 60_000)) {
                old.beginTransaction();
                send(old, "d", "old");
                old.flush();
                try (KafkaProducer<String, String> young = producer("d", 60_000)) {
                    young.beginTransaction();
                    send(young, "d", "young");
                    young.commitTransaction();
                }
                try {
                    send(old, "d", "late");
                    old.commitTransaction();
                    throw new AssertionError("not fenced");
                } catch (ProducerFencedException | InvalidProducerEpochException fenced) {
                    expect(List.of("young"), "d");
                }
            }
        });
        checks.check("a transaction that takes too long is aborted", () -> {
            create("e");
            try (KafkaProducer<String, String> producer = producer("e", 1_000)) {
                producer.beginTransaction();
                send(producer, "e", "slow");
                producer.flush();
                Checks.eventually("it is over", () -> end("e").equals(TransactionState.COMPLETE_ABORT));
                try {
                    producer.commitTransaction();
                    throw new AssertionError("committed");
                } catch (KafkaException refused) {
                    Checks.equal(List.of(), read("e", "read_committed"));
                }
            }
        });
        checks.check("a transaction survives a restart of its coordinator", () -> {
            create("f");
            try (KafkaProducer<String, String> producer = producer("f", 300_000)) {
                producer.beginTransaction();
                send(producer, "f", "before", "before");
                producer.flush();
                checks.ask("restart");
                send(producer, "f", "after");
                producer.commitTransaction();
                producer.beginTransaction();
                send(producer, "f", "next");
                producer.commitTransaction();
            }
            expect(List.of("after", "before", "before", "next"), "f");
        });
        checks.run();
        Runtime.getRuntime().halt(0);
    }

    private static TransactionState end(String id) throws InterruptedException, ExecutionException {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", brokers))) {
            TransactionDescription found = admin.describeTransactions(Set.of(id)).description(id).get();
            return found.state();
        }
    }
}
