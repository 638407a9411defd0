// A web server with something to lose: forgetful PORT. Each answer begins with a name that only this process has, as a
// session or a key in its memory would. /large has 30 kB, /form always fails, and /work keeps the only worker busy for
// 200 ms. /health waits for that worker.
package main

import (
	"crypto/rand"
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"
	"time"
)

func main() {
	name, worker := rand.Text(), make(chan struct{}, 1)
	work := func(d time.Duration) {
		worker <- struct{}{}
		<-time.After(d)
		<-worker
	}

	log.Fatal(http.ListenAndServe(":"+os.Args[1], http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		padding := ""
		switch r.URL.Path {
		case "/form":
			w.WriteHeader(http.StatusInternalServerError)
		case "/work":
			work(200 * time.Millisecond)
		case "/health":
			work(0)
		case "/large":
			padding = strings.Repeat(" ", 30_000)
		}
		fmt.Fprint(w, name, padding)
	})))
}
