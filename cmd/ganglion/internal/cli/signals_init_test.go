package cli

import (
	"os"
	"os/signal"
)

// The runtime makes its channels for signals at the first Notify. If a test in virtual time came first, they would belong to
// its bubble, and the runtime would crash.
func init() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt)
	signal.Stop(signals)
}
