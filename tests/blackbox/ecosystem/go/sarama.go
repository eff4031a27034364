package main

import (
	"cmp"
	"context"
	"strconv"
	"sync"
	"time"

	"github.com/IBM/sarama"
)

func saramaConfig() *sarama.Config {
	config := sarama.NewConfig()
	config.ClientID = cmp.Or(settings["client.id"], config.ClientID)
	config.RackID = settings["client.rack"]
	if settings["acks"] == "all" {
		config.Producer.RequiredAcks = sarama.WaitForAll
	}
	if retries, err := strconv.Atoi(settings["retries"]); err == nil {
		config.Producer.Retry.Max = retries
	}
	if settings["enable.idempotence"] == "true" {
		config.Producer.Idempotent = true
		config.Net.MaxOpenRequests = 1
	}
	return config
}

func produceWithSarama(stop context.Context, brokers []string, topic string) error {
	config := saramaConfig()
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
	config := saramaConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	group, err := sarama.NewConsumerGroup(brokers, topic, config)
	if err != nil {
		return err
	}
	// Each call lasts for one generation of the group.
	for stop.Err() == nil {
		if err := group.Consume(stop, []string{topic}, printer{}); err != nil {
			printError(err)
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
