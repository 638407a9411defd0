package integration

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
)

// helpers are programs that must run in a host's network. The test binary runs one instead of
// the tests when GANGLION_TEST_HELPER names it.
var helpers = map[string]func(){
	"agent":     serveAgent,
	"crowd":     runCrowd,
	"echo":      serveEcho,
	"nats":      serveNATS,
	"subscribe": subscribe,
}

// serveNATS runs an external NATS server at GANGLION_TEST_ADDR, port 4333.
func serveNATS() {
	s, err := server.NewServer(&server.Options{Host: os.Getenv("GANGLION_TEST_ADDR"), Port: 4333, NoLog: true, NoSigs: true})
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	s.Start()
	waitForSignal()
	s.Shutdown()
}

// subscribe prints every event of the mesh, one per line. It is a NATS client with default
// options, except that it reconnects without limit.
func subscribe() {
	nc, err := nats.Connect(os.Getenv("GANGLION_TEST_ADDR"), nats.RetryOnFailedConnect(true), nats.MaxReconnects(-1))
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	if _, err := nc.Subscribe("ganglion.test.>", func(m *nats.Msg) { fmt.Printf("%s\n", m.Data) }); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	for nc.FlushTimeout(time.Second) != nil { // until a server has the subscription
	}
	fmt.Println("subscribed")
	waitForSignal()
}

func waitForSignal() {
	c := make(chan os.Signal, 1)
	signal.Notify(c, syscall.SIGTERM)
	<-c
}
