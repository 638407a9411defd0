//go:build linux

package keeper

import (
	"bufio"
	"net"
	"strings"
	"testing"
	"time"
)

// Agents and keepers of other releases: a request without a format is answered as before
// there was one, and one of a later format is refused.
func TestKeeperAnswersOlderRequestFormatsAndRefusesNewerOnes(t *testing.T) {
	r := launch(t)
	r.start(r.shell("exec sleep 1000"), lease(time.Minute, time.Second))
	for request, want := range map[string]string{
		`{"op":"status"}`:            `{"status":{"phase":"running"`,
		`{"op":"watch"}`:             `{"status":{"phase":"running"`,
		`{"format":1,"op":"status"}`: `{"format":1,"status":{"phase":"running"`,
		`{"format":2,"op":"stop"}`:   `"err":"request of format 2: this keeper knows formats up to 1"`,
	} {
		conn, err := net.Dial("unix", r.client.path)
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.SetDeadline(time.Now().Add(patience))
		if _, err := conn.Write([]byte(request + "\n")); err != nil {
			t.Fatal(err)
		}
		if line, err := bufio.NewReader(conn).ReadString('\n'); err != nil || !strings.Contains(line, want) {
			t.Errorf("%s is answered by %s, %v; want %s", request, line, err, want)
		}
		conn.Close()
	}
}
