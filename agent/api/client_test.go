package api

import (
	"context"
	"net"
	"net/http"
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

func TestDeniedSocketNamesTheGroup(t *testing.T) {
	deny := func(context.Context, string, string) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Net: "unix", Err: syscall.EACCES}
	}
	err := newUserClient("http://agent", &http.Transport{DialContext: deny}, "unix:/s").Get(t.Context(), "/v1/version", nil, nil)
	if err == nil || strings.Contains(err.Error(), "running") || !strings.Contains(err.Error(), "group ganglion") {
		t.Errorf("got %v", err)
	}
}
