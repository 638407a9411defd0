package control

import (
	"encoding/json"
	"runtime"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/troubles/debuginfo"
)

// hostOfMain is a Host that answers only for its version.
type hostOfMain struct{ Host }

func (hostOfMain) Version() api.Version { return api.Version{Mesh: "main"} }

func TestBugReportDoesNotCountItsOwnMemory(t *testing.T) {
	d := New(Config{Host: hostOfMain{}, Notes: &mesh.HostWarnings{}, Mesh: mesh.Membership{Raft: &mesh.LocalRaftServer{}}})
	producers := d.debugFileProducers(0)
	otherFile := make([]byte, 256<<20)
	defer runtime.KeepAlive(otherFile)

	data, err := producers["host.json"]()
	if err != nil {
		t.Fatal(err)
	}
	var host debuginfo.Host
	if err := json.Unmarshal(data, &host); err != nil {
		t.Fatal(err)
	}
	if host.Mesh != "main" || host.LiveBytes == 0 || host.LiveBytes >= uint64(len(otherFile)) {
		t.Errorf("host.json is %s", data)
	}
}
