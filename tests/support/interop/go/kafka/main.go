// The Go client twmb/franz-go against the Kafka broker at the address given as the only argument.
//
// Runs named checks one after the other. Each prints one line, "ok NAME" or "failed NAME: REASON".
package main

import (
	"context"
	"fmt"
	"os"
	"reflect"
	"sort"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	limit      = 90 * time.Second
	partitions = 4
)

var address string

// problem ends a check; nothing else panics with it.
type problem string

func equal(expected, actual any) {
	if !reflect.DeepEqual(expected, actual) {
		panic(problem(fmt.Sprintf("expected <%v>, got <%v>", expected, actual)))
	}
}

func succeeds(err error) {
	if err != nil {
		panic(problem(err.Error()))
	}
}

func check(name string, body func(context.Context)) {
	defer func() {
		switch reason := recover().(type) {
		case nil:
			fmt.Printf("ok %s\n", name)
		case problem:
			fmt.Printf("failed %s: %s\n", name, strings.ReplaceAll(string(reason), "\n", " "))
		default:
			panic(reason)
		}
	}()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	body(ctx)
}

func connect(options ...kgo.Opt) *kgo.Client {
	options = append(options, kgo.DialTimeout(limit), kgo.RequestTimeoutOverhead(limit), kgo.ProduceRequestTimeout(limit))
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(address))...)
	succeeds(err)
	return client
}

func create(ctx context.Context, client *kgo.Client, topic string, count int32) {
	_, err := kadm.NewClient(client).CreateTopic(ctx, count, 1, nil, topic)
	succeeds(err)
}

func produce(ctx context.Context, client *kgo.Client, topic string, count int) {
	for number := 0; number < count; number++ {
		record := &kgo.Record{Topic: topic, Partition: int32(number % partitions), Value: []byte(fmt.Sprint(number))}
		succeeds(client.ProduceSync(ctx, record).FirstErr())
	}
}

func codecsAndAcknowledgements(ctx context.Context) {
	admin := connect()
	defer admin.Close()
	create(ctx, admin, "go-codecs", 1)
	codecs := map[string]kgo.CompressionCodec{
		"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
		"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
	}
	acks := map[string]kgo.Acks{"0": kgo.NoAck(), "1": kgo.LeaderAck(), "all": kgo.AllISRAcks()}
	var sent []string
	for codec, compression := range codecs {
		for kind, acknowledgement := range acks {
			producer := connect(
				kgo.ProducerBatchCompression(compression), kgo.RequiredAcks(acknowledgement), kgo.DisableIdempotentWrite())
			key := codec + " " + kind
			value := strings.Repeat(key, 100)
			headers := []kgo.RecordHeader{{Key: "codec", Value: []byte(codec)}}
			record := &kgo.Record{Topic: "go-codecs", Key: []byte(key), Value: []byte(value), Headers: headers}
			succeeds(producer.ProduceSync(ctx, record).FirstErr())
			producer.Close()
			sent = append(sent, fmt.Sprint(key, value, codec))
		}
	}
	consumer := connect(kgo.ConsumeTopics("go-codecs"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	defer consumer.Close()
	var received []string
	for len(received) < len(sent) {
		fetches := consumer.PollFetches(ctx)
		succeeds(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) {
			received = append(received, fmt.Sprint(string(record.Key), string(record.Value), string(record.Headers[0].Value)))
		})
	}
	sort.Strings(sent)
	sort.Strings(received)
	equal(sent, received)
}

func member(assigned chan<- int) *kgo.Client {
	count := 0
	return connect(
		kgo.ConsumerGroup("go-group"), kgo.ConsumeTopics("go-group"), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.HeartbeatInterval(100*time.Millisecond),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, added map[string][]int32) {
			count += len(added["go-group"])
			assigned <- count
		}),
		kgo.OnPartitionsRevoked(func(_ context.Context, _ *kgo.Client, removed map[string][]int32) {
			count -= len(removed["go-group"])
			assigned <- count
		}))
}

func await(ctx context.Context, assigned <-chan int, count int) {
	for {
		select {
		case now := <-assigned:
			if now == count {
				return
			}
		case <-ctx.Done():
			panic(problem(fmt.Sprintf("no member has %d partitions in time", count)))
		}
	}
}

func receive(ctx context.Context, consumer *kgo.Client, count int) {
	for received := 0; received < count; {
		fetches := consumer.PollFetches(ctx)
		succeeds(fetches.Err())
		received += fetches.NumRecords()
	}
}

func groups(ctx context.Context) {
	producer := connect(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer producer.Close()
	create(ctx, producer, "go-group", partitions)
	produce(ctx, producer, "go-group", 40)

	ofFirst, ofSecond := make(chan int, 100), make(chan int, 100)
	first := member(ofFirst)
	receive(ctx, first, 40)
	succeeds(first.CommitUncommittedOffsets(ctx))
	await(ctx, ofFirst, partitions)
	second := member(ofSecond)
	await(ctx, ofFirst, partitions/2)
	await(ctx, ofSecond, partitions/2)
	second.Close()
	first.Close()

	produce(ctx, producer, "go-group", partitions)
	third := member(make(chan int, 100))
	defer third.Close()
	fetches := third.PollFetches(ctx)
	succeeds(fetches.Err())
	fetches.EachRecord(func(record *kgo.Record) { equal(int64(40/partitions), record.Offset) })
}

func topics(ctx context.Context) {
	client := connect()
	defer client.Close()
	admin := kadm.NewClient(client)
	create(ctx, client, "go-topic", 1)
	_, err := admin.CreatePartitions(ctx, 2, "go-topic")
	succeeds(err)
	found, err := admin.ListTopics(ctx, "go-topic")
	succeeds(err)
	equal(3, len(found["go-topic"].Partitions))
	deleted, err := admin.DeleteTopics(ctx, "go-topic")
	succeeds(err)
	succeeds(deleted["go-topic"].Err)
	found, err = admin.ListTopics(ctx, "go-topic")
	succeeds(err)
	equal(kerr.UnknownTopicOrPartition, found["go-topic"].Err)
}

func main() {
	address = os.Args[1]
	check("codecs and acknowledgements", codecsAndAcknowledgements)
	check("groups", groups)
	check("topics", topics)
}
