package eventlog

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// A replica that was cut off describes the stream as it last saw it. A host that believed it would
// send all its events again, and push those of other hosts out of a full stream.
func TestStaleStreamReplicaDoesNotRewindTheUploadCursor(t *testing.T) {
	tiertest.Slow(t, "waits for JetStream to notice that its leader is gone")
	t.Parallel()
	m := newStreamMesh(t, "h1", "h2", "h3")
	h := startFeeding(t, "n1", StreamConfig{Upstream: m.upstream("n1")})
	h.emit(t, 10)
	h.awaitFed(t)
	h.stop()
	h.cursor.position.Seq++ // the other replicas have acknowledged one more event
	m.stop("h1")
	m.stop("h2")

	nc, err := h.dial(t.Context(), func(error) {})
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	nc.Opts.InboxPrefix = ackRoot + ".n1"
	waittest.For(t, "an answer without a leader", func() error {
		info, err := h.fetchInfo(t.Context(), nc)
		if err == nil && info.Cluster.Leader != "" {
			return fmt.Errorf("%s leads", info.Cluster.Leader)
		}
		return err
	})
	before := h.cursor
	if err := h.saveOrRewindUploadCursor(t.Context(), nc, before); err == nil || h.cursor != before {
		t.Errorf("the cursor went from %+v to %+v: %v", before, h.cursor, err)
	}
}

func TestStreamInfoIsTrustedOnlyFromTheStreamLeader(t *testing.T) {
	others := []*server.PeerInfo{{Name: "h2"}, {Name: "h3"}}
	for name, c := range map[string]struct {
		answer *server.ClusterInfo
		want   bool
	}{
		"no cluster":  {nil, true},
		"one replica": {&server.ClusterInfo{Leader: "h1"}, true},
		"leader":      {&server.ClusterInfo{Leader: "h1", Replicas: others}, true},
		"follower":    {&server.ClusterInfo{Leader: "h2", Replicas: others}, false},
		"no leader":   {&server.ClusterInfo{Replicas: others}, false},
	} {
		if got := isFromStreamLeader(c.answer); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
