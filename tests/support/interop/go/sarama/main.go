// Writes records with Sarama, whose batch headers have -1 as their largest timestamp, and looks them up by time.
//
// Arguments: the broker's address, a topic, a codec, and a number of records. All have the key "k". Prints the offset
// that the broker finds for the time at which the program began.
package main

import (
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/IBM/sarama"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	address, topic := os.Args[1], os.Args[2]
	count, err := strconv.Atoi(os.Args[4])
	must(err)
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true // SyncProducer demands it.
	config.Producer.Timeout = 30 * time.Second
	must(config.Producer.Compression.UnmarshalText([]byte(os.Args[3])))
	client, err := sarama.NewClient([]string{address}, config)
	must(err)
	defer client.Close()
	producer, err := sarama.NewSyncProducerFromClient(client)
	must(err)
	time.Sleep(time.Millisecond) // Earlier records have an earlier timestamp.
	began := time.Now().UnixMilli()
	for number := 0; number < count; number++ {
		value := sarama.StringEncoder(strconv.Itoa(number))
		_, _, err = producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Key: sarama.StringEncoder("k"), Value: value})
		must(err)
	}
	offset, err := client.GetOffset(topic, 0, began)
	must(err)
	fmt.Println(offset)
}
