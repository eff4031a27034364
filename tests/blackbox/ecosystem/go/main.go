// The Go clients of the campaigns. The module `client_programs` describes the arguments and the
// output. The name of a library precedes those arguments.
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
	keys       = 100
	intervalMs = 10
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
}

// The departures from the library's defaults, under the names that the Java clients use.
var settings = map[string]string{}

func main() {
	stop, cancel := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer cancel()
	split := len(os.Args) - 3
	for _, setting := range os.Args[2:split] {
		name, value, _ := strings.Cut(setting, "=")
		settings[name] = value
	}
	run := roles[os.Args[1]+" "+os.Args[split]]
	if err := run(stop, strings.Split(os.Args[split+1], ","), os.Args[split+2]); err != nil {
		log.Fatal(err)
	}
}

func sendNumbers(stop context.Context, send func(key, value []byte)) {
	burst, _ := strconv.Atoi(os.Getenv("BURST"))
	burst = max(burst, 1)
	periodMs := int64(burst * intervalMs)
	for number := 0; stop.Err() == nil; number++ {
		if number%burst == 0 {
			time.Sleep(time.Duration(periodMs-now()%periodMs) * time.Millisecond)
		}
		fmt.Printf("sent %d %d\n", number, now())
		send([]byte(strconv.Itoa(number%keys)), []byte(strconv.Itoa(number)))
	}
}

func printDelivery(value []byte, err error) {
	if err == nil {
		fmt.Printf("acked %s %d\n", value, now())
	} else {
		fmt.Printf("failed %s %d %v\n", value, now(), err)
	}
}

func printRead(value []byte, partition int, offset int64) {
	fmt.Printf("read %s %d %d %d\n", value, partition, offset, now())
}

func printError(err error) {
	fmt.Printf("error %d %v\n", now(), err)
}

func now() int64 {
	return time.Now().UnixMilli()
}
