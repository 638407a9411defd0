package main

import (
	"fmt"
	"log"

	"github.com/nats-io/nats.go"
)

func main() {
	nc, err := nats.Connect("nats://127.0.0.1:4222")
	if err != nil {
		log.Fatal(err)
	}
	_, err = nc.Subscribe("ganglion.*.reflex.>", func(m *nats.Msg) { fmt.Println(m.Subject, string(m.Data)) })
	if err != nil {
		log.Fatal(err)
	}
	select {}
}
