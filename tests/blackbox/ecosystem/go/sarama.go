package main

import (
	"context"
	"log"
	"sync"
	"time"

	"github.com/IBM/sarama"
)

func produceWithSarama(stop context.Context, brokers []string, topic string) error {
	return produceWithConfig(stop, brokers, topic, sarama.NewConfig())
}

func produceWithIdempotentSarama(stop context.Context, brokers []string, topic string) error {
	config := sarama.NewConfig()
	config.Producer.Idempotent = true
	config.Net.MaxOpenRequests = 1
	return produceWithConfig(stop, brokers, topic, config)
}

func produceWithConfig(
	stop context.Context, brokers []string, topic string, config *sarama.Config,
) error {
	config.Producer.RequiredAcks = sarama.WaitForAll
	// The default of three retries, 100 ms apart, can run out during a failover, on Kafka too.
	config.Producer.Retry.Max = 100
	config.Producer.Return.Successes = true
	producer, err := sarama.NewAsyncProducer(brokers, config)
	if err != nil {
		return err
	}
	var reports sync.WaitGroup
	reports.Go(func() {
		for message := range producer.Successes() {
			printDelivery(message.Value.(sarama.ByteEncoder), nil)
		}
	})
	reports.Go(func() {
		for failure := range producer.Errors() {
			printDelivery(failure.Msg.Value.(sarama.ByteEncoder), failure.Err)
		}
	})
	sendNumbers(stop, func(key, value []byte) {
		producer.Input() <- &sarama.ProducerMessage{
			Topic: topic, Key: sarama.ByteEncoder(key), Value: sarama.ByteEncoder(value),
		}
	})
	producer.AsyncClose()
	reports.Wait()
	return nil
}

func consumeWithSarama(stop context.Context, brokers []string, topic string) error {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	group, err := sarama.NewConsumerGroup(brokers, topic, config)
	if err != nil {
		return err
	}
	// Each call lasts for one generation of the group.
	for stop.Err() == nil {
		if err := group.Consume(stop, []string{topic}, printer{}); err != nil {
			log.Print(err)
			time.Sleep(time.Second)
		}
	}
	return group.Close()
}

type printer struct{}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (printer) ConsumeClaim(
	session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim,
) error {
	for message := range claim.Messages() {
		printRead(message.Value, int(message.Partition), message.Offset)
		session.MarkMessage(message, "")
	}
	return nil
}
