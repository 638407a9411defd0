package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

func TestKeysRotateWaitsForARunningRotationThenStartsANewOne(t *testing.T) {
	at := func(generation uint64, phase topology.GossipPhase, waiting string) api.KeyStatus {
		return api.KeyStatus{Generation: generation, Phase: phase, Waiting: waiting, Hosts: []api.HostKeys{
			{Host: "h1", Current: true, CertificateEnds: time.Date(2027, 3, 1, 0, 0, 0, 0, time.UTC)},
			{Host: "h2", Away: true},
		}}
	}
	f := newFakeAgent(t)
	f.answers("GET /v1/keys", at(2, topology.GossipUse, ""), at(2, topology.GossipSteady, ""), at(3, topology.GossipSteady, ""))
	f.answer("POST /v1/keys/rotate", at(3, topology.GossipInstall, ""))
	got := f.run("keys", "rotate")
	want := "gossip key 3 is in use on 1 of 2 hosts, and key 2 is refused\nthese hosts fetch it when they are back: h2\n"
	if got.code != 0 || got.out != want || !strings.Contains(got.errs, "key 2 is under way") {
		t.Errorf("%+v", got)
	}

	f = newFakeAgent(t)
	f.answer("GET /v1/keys", at(2, topology.GossipInstall, "no confirmation from h3"))
	got = f.run("keys", "rotate", "--timeout", "100ms")
	if got.code != 1 || !strings.Contains(got.errs, "from h3; run ganglion keys rotate again") {
		t.Errorf("%+v", got)
	}
	got = f.run("keys", "status")
	if text := textfile.OneLine(got.out); got.code != 0 || !strings.Contains(text, "h1 current 2027-03-01 h2 unknown, away -") {
		t.Errorf("%+v", got)
	}
}
