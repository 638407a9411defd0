package login

import (
	"errors"
	"fmt"
	"testing"
)

func TestSSHDestinationsTrackMeshHosts(t *testing.T) {
	hosts := []Host{{"a", "10.0.0.1:1"}, {"b", "10.0.0.2:1"}, {"c", "10.0.0.3:1"}}
	l := Login{Name: "main", Addr: "a:1", Last: "c:1", Hosts: hosts, Dir: t.TempDir()}
	err := errors.Join(l.Save(), l.LearnSSH([]SSHHost{{"a", "old@a", "a:1"}, {"b", "u@b", "b:1"}}),
		l.LearnSSH([]SSHHost{{"c", "u@c", "c:1"}, {"a", "u@a", "a:1"}}))
	if got := fmt.Sprint(l.Destinations(), l.Destinations("c")); err != nil || got != "[u@c u@a u@b] [u@a u@b]" {
		t.Errorf("got %s, %v", got, err)
	}
	err = l.SaveKnownHosts("b:1", hosts[1:])
	if got := fmt.Sprint(l.Destinations(), readLogin(l.Dir).Addr); err != nil || got != "[u@b u@c]b:1" {
		t.Errorf("after the removal of a: %s, %v", got, err)
	}
}
