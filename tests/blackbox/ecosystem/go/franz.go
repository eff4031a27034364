package main

import (
	"context"
	"log"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The producer is idempotent by default.
func produceWithFranz(stop context.Context, brokers []string, topic string) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.DefaultProduceTopic(topic))
	if err != nil {
		return err
	}
	defer client.Close()
	report := func(record *kgo.Record, err error) { printDelivery(record.Value, err) }
	sendNumbers(stop, func(key, value []byte) {
		client.Produce(context.Background(), kgo.KeySliceRecord(key, value), report)
	})
	return client.Flush(context.Background())
}

// It also reads the transactions of Flink.
func consumeWithFranz(stop context.Context, brokers []string, topic string) error {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(brokers...),
		kgo.ConsumerGroup(topic),
		kgo.ConsumeTopics(topic),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
	)
	if err != nil {
		return err
	}
	defer client.Close()
	for stop.Err() == nil {
		fetches := client.PollFetches(stop)
		fetches.EachError(func(_ string, _ int32, err error) { log.Print(err) })
		fetches.EachRecord(func(record *kgo.Record) {
			printRead(record.Value, int(record.Partition), record.Offset)
		})
	}
	return client.CommitUncommittedOffsets(context.Background())
}
