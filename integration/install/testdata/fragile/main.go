// A web server that writes to its disk for each request: fragile NAME PORT.
// SIGUSR1 makes it answer 500, and SIGUSR2 ends that.
package main

import (
	"cmp"
	"errors"
	"log"
	"net/http"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
)

func main() {
	var broken atomic.Bool
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1, syscall.SIGUSR2)
	go func() {
		for s := range signals {
			broken.Store(s == syscall.SIGUSR1)
		}
	}()

	log.Fatal(http.ListenAndServe(":"+os.Args[2], http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if broken.Load() || r.URL.Path != "/health" && write() != nil {
			w.WriteHeader(http.StatusInternalServerError)
		}
	})))
}

func write() error {
	f, err := os.CreateTemp(cmp.Or(os.Getenv("STATE_DIR"), "/data"), "")
	if err != nil {
		return err
	}
	_, err = f.Write(make([]byte, 8<<10))
	return errors.Join(err, f.Close(), os.Remove(f.Name()))
}
