package natsserver

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

func TestMisconfiguredOrUnreachableEventStreamCausesAWarning(t *testing.T) {
	host := func(name string, tags ...string) gossip.Member {
		m := gossip.Member{Name: name, Status: gossip.StatusAlive, Tags: map[string]string{}}
		for _, tag := range tags {
			m.Tags[tag] = "1"
		}
		return m
	}
	on, off, other := host("h1", mesh.TagNATS, mesh.TagStream), host("h2", mesh.TagNATS), host("h4")
	dead := gossip.Member{Name: "h5", Status: gossip.StatusFailed}
	refused := errors.New("Permissions Violation")
	for _, c := range []struct {
		members         []gossip.Member
		votes, embedded bool
		replica, feed   error
		want            string
	}{
		{[]gossip.Member{on, dead}, true, true, nil, nil, ""},
		{[]gossip.Member{on, off, other}, true, true, refused, refused, "off on h2, h4:"},
		{[]gossip.Member{on, off, other}, false, true, nil, nil, ""},
		{[]gossip.Member{off, other}, false, true, nil, refused, "off on h2:"},
		{[]gossip.Member{on}, true, true, eventlog.ErrBoundsDiffer, nil, "differ in nats_stream_age"},
		{[]gossip.Member{on}, false, true, nil, refused, "do not reach the stream"},
		{nil, false, false, nil, refused, "your NATS servers: Permissions Violation"},
	} {
		if got := eventStreamWarning(c.members, c.votes, c.embedded, c.replica, c.feed); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

// A server that fails with JetStream is followed by one without, and JetStream is tried ever more rarely.
func TestNATSServerRestartsWithoutJetStreamAfterJetStreamFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, voters := newJetStreamControl(&ReplicaConfig{DiskFull: func() bool { return false }}), []string{"a"}
		next := func() eventlog.ServerConfig {
			c := eventlog.ServerConfig{ClusterPort: 6222}
			r.configure(&c, voters)
			return c
		}
		for _, wait := range []time.Duration{replicaRetry, 2 * replicaRetry} {
			if c := next(); c.Replica == nil || c.ClusterPort != 0 {
				t.Fatalf("a lone voter runs %+v", c)
			}
			r.serverEnded(errors.New("damaged"))
			if c := next(); c.Replica != nil || c.ClusterPort == 0 {
				t.Fatalf("after a failure it runs %+v", c)
			}
			time.Sleep(wait - 1)
			early := r.needsRestart(nil, voters)
			time.Sleep(1)
			if early || !r.needsRestart(nil, voters) {
				t.Fatalf("JetStream is not tried again after %s", wait)
			}
		}
	})
}
