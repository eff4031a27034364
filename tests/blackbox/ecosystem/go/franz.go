package main

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"
)

func newFranzClient(brokers []string, options ...kgo.Opt) (*kgo.Client, error) {
	if id, isSet := settings["client.id"]; isSet {
		options = append(options, kgo.ClientID(id))
	}
	if settings["isolation.level"] == "read_committed" {
		options = append(options, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	options = append(options, kgo.SeedBrokers(brokers...), kgo.Rack(settings["client.rack"]))
	return kgo.NewClient(options...)
}

// The producer is idempotent by default.
func produceWithFranz(stop context.Context, brokers []string, topic string) error {
	client, err := newFranzClient(brokers, kgo.DefaultProduceTopic(topic))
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

func consumeWithFranz(stop context.Context, brokers []string, topic string) error {
	client, err := newFranzClient(brokers, kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic))
	if err != nil {
		return err
	}
	defer client.Close()
	for stop.Err() == nil {
		fetches := client.PollFetches(stop)
		fetches.EachError(func(_ string, _ int32, err error) { printError(err) })
		fetches.EachRecord(func(record *kgo.Record) {
			printRead(record.Value, int(record.Partition), record.Offset)
		})
	}
	return client.CommitUncommittedOffsets(context.Background())
}
