// The Go clients of the campaign `ecosystem`, which describes the arguments and the output.
// The name of a client precedes those arguments.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	keys     = 100
	interval = 10 * time.Millisecond
)

// A role runs until `stop` is done.
type role func(stop context.Context, brokers []string, topic string) error

var roles = map[string]role{
	"franz-go produce": produceWithFranz,
	"franz-go consume": consumeWithFranz,
	"kafka-go produce": produceWithKafkaGo,
	"kafka-go consume": consumeWithKafkaGo,
	"sarama produce":   produceWithSarama,
	"sarama consume":   consumeWithSarama,

	"sarama-idempotent produce": produceWithIdempotentSarama,
	"sarama-idempotent consume": consumeWithSarama,
}

func main() {
	stop, cancel := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer cancel()
	run := roles[os.Args[1]+" "+os.Args[2]]
	if err := run(stop, strings.Split(os.Args[3], ","), os.Args[4]); err != nil {
		log.Fatal(err)
	}
}

func sendNumbers(stop context.Context, send func(key, value []byte)) {
	for number := 0; stop.Err() == nil; number++ {
		send([]byte(strconv.Itoa(number%keys)), []byte(strconv.Itoa(number)))
		time.Sleep(interval)
	}
}

func printDelivery(value []byte, err error) {
	if err == nil {
		fmt.Printf("acked %s\n", value)
	} else {
		fmt.Printf("failed %s %v\n", value, err)
	}
}

func printRead(value []byte, partition int, offset int64) {
	fmt.Printf("read %s %d %d\n", value, partition, offset)
}
