package wire

import (
	"context"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestUnreachablePeerIsNotBlamedOnTheLocalAgent(t *testing.T) {
	refuse := func(context.Context, string, string) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	err := New("http://h1", &http.Transport{DialContext: refuse}, "h1").Get(t.Context(), "/v1/version", nil, nil)
	if err == nil || strings.Contains(err.Error(), "GANGLION_ADDR") || !strings.Contains(err.Error(), "ganglion hosts") {
		t.Errorf("got %v", err)
	}
}

func TestSocketPermissionErrorNamesTheRequiredUnixGroup(t *testing.T) {
	deny := func(context.Context, string, string) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Net: "unix", Err: syscall.EACCES}
	}
	err := newUserClient("http://agent", &http.Transport{DialContext: deny}, "unix:/s").Get(t.Context(), "/v1/version", nil, nil)
	if err == nil || strings.Contains(err.Error(), "running") || !strings.Contains(err.Error(), "group ganglion") {
		t.Errorf("got %v", err)
	}
}

// The socket is missing both on a host whose agent is stopped, and on a laptop without a login.
func TestMissingSocketErrorSuggestsAgentStartOrLogin(t *testing.T) {
	c, err := Dial("unix:"+filepath.Join(t.TempDir(), "agent.sock"), nil)
	if err != nil {
		t.Fatal(err)
	}
	err = c.Get(t.Context(), "/v1/version", nil, nil)
	for _, want := range []string{"On a laptop, log in with ganglion add USER@HOST.", "On a host: is the agent running?"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
