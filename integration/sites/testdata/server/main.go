// Command server listens at the address in its argument, and answers each request with its body.
// With ?via=URL, it passes the body through that server first.
package main

import (
	"io"
	"log"
	"net/http"
	"os"
)

func main() {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	log.Fatal(http.ListenAndServe(os.Args[1], http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		from := r.Body
		if via := r.URL.Query().Get("via"); via != "" {
			resp, err := client.Post(via, "", r.Body)
			if err != nil {
				http.Error(w, err.Error(), http.StatusBadGateway)
				return
			}
			defer resp.Body.Close()
			from = resp.Body
		}
		body, _ := io.ReadAll(from) // the client compares it
		w.Write(body)
	})))
}
