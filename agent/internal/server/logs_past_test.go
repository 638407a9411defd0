package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// The output of copies is merged by time, and tail applies to all copies together. A host that
// is unreachable is named.
func TestPastLogsOfAllCopies(t *testing.T) {
	at := time.Date(2026, 12, 22, 18, 0, 0, 0, time.UTC)
	for query, want := range map[string]string{
		"":                   "! old1 old2 a1 b2 a3 a4 b5 a6", // output without a time comes first
		"tail=2":             "! b5 a6",
		"follow=true&tail=3": "a4 b5 a6", // a follower learns of the other host once it follows
	} {
		q, err := url.ParseQuery(query)
		if err != nil {
			t.Fatal(err)
		}
		p := newPastLogs(q)
		source := func(host string, chunks ...string) {
			c := placeOf("web", 0, host)
			p.add(c, func(_ context.Context, _ url.Values, tell func(api.LogChunk) bool) error {
				for i, text := range chunks {
					chunk := api.LogChunk{Copy: c.ID, Host: host, Data: text + "\n", Next: fmt.Sprint(i)}
					if host != "h4" {
						chunk.Time = at.Add(time.Duration(text[1]-'0') * time.Second)
					}
					if !tell(chunk) {
						return nil
					}
				}
				if host == "h3" {
					return errors.New("no route to host")
				}
				return nil
			})
		}
		source("h1", "a1", "a3\na4", "a6")
		source("h2", "b2", "b5")
		source("h3")
		source("h4", "old1", "old2")
		w := httptest.NewRecorder()
		there := p.write(t.Context(), newLineWriter(w))
		next := p.sources[0].after
		var got []string
		for line := range strings.Lines(w.Body.String()) {
			var c api.LogChunk
			if err := json.Unmarshal([]byte(line), &c); err != nil {
				t.Fatal(err)
			}
			if c.Error != "" {
				c.Data = "!"
			}
			got = append(got, strings.Fields(c.Data)...)
		}
		if s := strings.Join(got, " "); s != want || !there || next != "2" {
			t.Errorf("%q: %s, want %s; next %v, there %v", query, s, want, next, there)
		}
	}
}

// The request and the dial each have a timeout, and either may end first.
func TestLogsErrorForAnUnreachableHostSuggestsRunningGanglionHosts(t *testing.T) {
	for _, cause := range []error{context.Canceled, context.DeadlineExceeded, syscall.EHOSTUNREACH} {
		off := wire.New("https://h3:7947", &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: cause}
		}}, "h3:7947")
		err := streamOutput(t.Context(), off, topology.CopyStatus{ID: "db/0", Host: "h3"}, nil, func() {}, func(api.LogChunk) bool { return true })
		if err == nil || !strings.HasSuffix(err.Error(), "(ganglion hosts)") {
			t.Errorf("after %v: %v", cause, err)
		}
	}
}
