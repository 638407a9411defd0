package integration

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/agent/api"
	ganglion "github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/troubles/debuginfo"
)

var churnFor = flag.Duration("churn", 0, "how long TestLeaderMemoryLevelsOff changes the mesh")

const (
	// churnWriters each send churnRate requests a second. Together that is twenty times the writes of make endurance.
	churnWriters, churnRate = 8, 27
	memorySamples           = 20
	// memorySlack is how far the least memory in use may rise from the third quarter of the run to the last.
	memorySlack = 1 << 20
)

// TestLeaderMemoryLevelsOff changes a mesh at a high rate, and prints what the leader's memory in use consists of.
func TestLeaderMemoryLevelsOff(t *testing.T) {
	if *churnFor == 0 {
		t.Skip("takes minutes: make memory runs it")
	}
	r := startMesh(t, 3, 3)
	leader := r.Leader()
	heard := countEvents(t, leader)

	var writers sync.WaitGroup
	defer writers.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for w := range churnWriters {
		writers.Go(func() { churn(ctx, t, r.Hosts[w%len(r.Hosts)], w) })
	}

	var used []uint64
	for tick := time.Tick(*churnFor / memorySamples); len(used) < memorySamples; {
		<-tick
		var about api.Mesh
		if err := leader.Get("/v1/mesh", &about); err != nil || about.Leader != leader.Name {
			t.Fatalf("%s leads now: %v", about.Leader, err)
		}
		m := memoryOf(t, leader)
		used = append(used, m.UsedBytes)
		t.Logf("%7d writes, %7d events: %d KiB in use, of them %d live, %d gaps and %d in the heap profile",
			about.Revision, heard.Load(), m.UsedBytes>>10, m.LiveBytes>>10, m.GapBytes>>10, m.ProfileBytes>>10)
	}

	third, last := slices.Min(used[memorySamples/2:memorySamples*3/4]), slices.Min(used[memorySamples*3/4:])
	if last > third+memorySlack {
		t.Errorf("the memory in use still rises, from %d to %d KiB", third>>10, last>>10)
	}
}

func memoryOf(t *testing.T, h *rig.Host) (host debuginfo.Host) {
	t.Helper()
	var report struct{ Files map[string][]byte }
	if err := h.Client().Get(t.Context(), "/v1/debug/"+h.Name, url.Values{"cpu": {"0s"}}, &report); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(report.Files["host.json"], &host); err != nil {
		t.Fatal(err)
	}
	return host
}

// hostDialer implements nats.CustomDialer for a program of a host.
type hostDialer struct{ host *rig.Host }

func (d hostDialer) Dial(network, addr string) (net.Conn, error) {
	return d.host.Dial(context.Background(), network, addr)
}

// countEvents subscribes to all events on a host.
func countEvents(t *testing.T, h *rig.Host) *atomic.Int64 {
	var conn *nats.Conn
	rig.Await(t, func() (err error) {
		conn, err = nats.Connect(nats.DefaultURL, nats.SetCustomDialer(hostDialer{h}))
		return err
	})
	t.Cleanup(conn.Close)
	var heard atomic.Int64
	if _, err := conn.Subscribe("ganglion.test.>", func(*nats.Msg) { heard.Add(1) }); err != nil {
		t.Fatal(err)
	}
	return &heard
}

// churn changes secrets through a host until ctx ends. Now and then it deploys an app, and reads the status.
func churn(ctx context.Context, t *testing.T, h *rig.Host, writer int) {
	agent := h.Client()
	c := ganglion.New(hidden.With(ganglion.Config{}, agent))
	defer c.Close()
	name := fmt.Sprint("busy", writer)
	for i, tick := 0, time.Tick(time.Second/churnRate); ; i++ {
		<-tick
		var err error
		if i%2 == 0 {
			_, err = c.SetSecret(ctx, name, api.SetSecretRequest{Generate: true})
		} else {
			err = c.DeleteSecret(ctx, name) // a replaced value would stay for a week
		}
		if err == nil && i%churnRate == 0 {
			err = agent.Get(ctx, "/v1/status", nil, nil)
		}
		if err == nil && i%(20*churnRate) == 0 {
			app := intent.App{Name: name, Run: intent.Run{Command: []string{"sleep", fmt.Sprint(86400 + i)}}}
			err = agent.Post(ctx, "/v1/apply", nil, api.ApplyRequest{Intents: intent.Intents{Apps: []intent.App{app}}}, nil)
		}

		if ctx.Err() != nil {
			return
		}
		if err != nil {
			t.Errorf("writer %d: %v", writer, err)
			return
		}
	}
}
