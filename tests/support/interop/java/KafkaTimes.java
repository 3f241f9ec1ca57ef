import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Writes records with the key "k", and prints the offset that the broker finds for the time at which it began.
 * Arguments: the broker's address, a number of records, and topics.
 */
public final class KafkaTimes {
    private KafkaTimes() {}

    public static void main(String[] arguments) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0]);
        try (KafkaProducer<String, String> producer =
                        new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
                KafkaConsumer<String, String> consumer =
                        new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            for (int at = 2; at < arguments.length; at++) {
                long began = System.currentTimeMillis();
                for (int number = 0; number < Integer.parseInt(arguments[1]); number++) {
                    producer.send(new ProducerRecord<>(arguments[at], "k", Integer.toString(number))).get();
                }
                TopicPartition partition = new TopicPartition(arguments[at], 0);
                System.out.println(consumer.offsetsForTimes(Map.of(partition, began)).get(partition).offset());
            }
        }
    }
}
