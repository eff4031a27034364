package main

import (
	"context"
	"log"
	"time"

	"github.com/segmentio/kafka-go"
)

// The library has no idempotent producer.
func produceWithKafkaGo(stop context.Context, brokers []string, topic string) error {
	writer := &kafka.Writer{
		Addr:     kafka.TCP(brokers...),
		Topic:    topic,
		Balancer: &kafka.Hash{},
		Async:    true,
		Completion: func(messages []kafka.Message, err error) {
			for _, message := range messages {
				printDelivery(message.Value, err)
			}
		},
	}
	if settings["acks"] == "all" {
		writer.RequiredAcks = kafka.RequireAll
	}
	kafka.DefaultTransport.(*kafka.Transport).ClientID = settings["client.id"]
	sendNumbers(stop, func(key, value []byte) {
		message := kafka.Message{Key: key, Value: value}
		if err := writer.WriteMessages(context.Background(), message); err != nil {
			printDelivery(value, err)
		}
	})
	return writer.Close()
}

func consumeWithKafkaGo(stop context.Context, brokers []string, topic string) error {
	kafka.DefaultDialer.ClientID = settings["client.id"]
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers:        brokers,
		GroupID:        topic,
		Topic:          topic,
		CommitInterval: time.Second,
		ErrorLogger:    log.Default(),
	})
	for stop.Err() == nil {
		// ReadMessage would drop a record that it has fetched if its commit fails.
		message, err := reader.FetchMessage(stop)
		if err == nil {
			printRead(message.Value, message.Partition, message.Offset)
			err = reader.CommitMessages(stop, message)
		}
		if err != nil {
			printError(err)
		}
	}
	return reader.Close()
}
