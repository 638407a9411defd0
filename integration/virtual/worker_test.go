package virtual

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// onlyWorkersAre fails unless the mesh lists exactly the hosts that joined as workers as such, and
// none of them has a Raft server.
func onlyWorkersAre(t *testing.T, m *Mesh) {
	t.Helper()
	var hosts []api.Host
	var peers []api.Peer
	m.Await(time.Minute, "hosts and peers", func(ctx context.Context) error {
		return errors.Join(m.Get(ctx, "/v1/hosts", nil, &hosts), m.Get(ctx, "/v1/peers", nil, &peers))
	})
	for _, h := range hosts {
		want := m.Host(h.Name).Worker()
		if h.Worker != want || (h.Role == "worker") != want || (m.Host(h.Name).identity().Peer().Role == trust.RoleWorker) != want {
			t.Errorf("host %s is listed as %+v; it joined as a worker: %v", h.Name, h, want)
		}
		if want && slices.ContainsFunc(peers, func(p api.Peer) bool { return p.Name == h.Name }) {
			t.Errorf("worker %s has a Raft server: %+v", h.Name, peers)
		}
	}
}

// TestWorkerLifecycle takes the only worker of a mesh of two through its life.
func TestWorkerLifecycle(t *testing.T) {
	t.Parallel()
	rebooted := make(chan string, 10)
	cfg := Config{Hosts: 2, Workers: 1, Seed: 1, Surge: 1, CertificateLife: 4 * time.Minute, Maintain: func(host string, _ state.MaintenanceOrder) error {
		rebooted <- host
		return nil
	}}
	Run(t, cfg, func(t *testing.T, m *Mesh) {
		m.Form()
		full, w := m.Hosts[0], m.Hosts[1]
		content := []byte("#!/bin/sh\nexec sleep 1000\n")
		sum := sha256.Sum256(content)
		web := withSecret("web", 1, "")
		web.Run.Artifact, web.Ports = "sha256:"+hex.EncodeToString(sum[:]), map[string]intent.Port{"http": {}}
		if err := full.PutArtifact(t.Context(), web.Run.Artifact, "run.sh", bytes.NewReader(content), int64(len(content))); err != nil {
			t.Fatal(err)
		}
		one, shy := singleton("one"), served("shy", 2)
		web.Place.Host, one.Place.Host, shy.Place.Require = w.Name, w.Name, []string{"worker != 'true'"}
		m.setSecret("good-one")
		m.Apply(web, one, shy)
		m.awaitValue("web", 1, "good-one", topology.OutcomeDone)
		m.AwaitReady(time.Minute, "one", 1)
		m.AwaitReady(time.Minute, "shy", 2)
		m.Await(time.Minute, "service addresses", func(ctx context.Context) error { return reachesAll(ctx, m, "web", "shy") })
		if n := runsOn(m, w); n != 2 {
			t.Errorf("%d copies run on the worker, want web and one", n)
		}

		before := m.History().Running("")
		m.rotate()
		Sleep(5 * time.Minute) // leases and certificates are renewed
		m.awaitKeys(time.Minute, 2, 2)
		if after := m.History().Running(""); !slices.Equal(before, after) {
			t.Errorf("copies before: %v\nafter: %v", before, after)
		}
		if story := m.story("host." + w.Name + ".certificate_renewed"); story == "" {
			t.Error("the worker's events have no renewal")
		}
		onlyWorkersAre(t, m)
		if err := full.Post(t.Context(), "/v1/hosts/"+full.Name+"/remove", nil, nil, nil); !strings.Contains(fmt.Sprint(err), "are workers") {
			t.Errorf("remove the only host that can lead: %v", err)
		}

		in := maintained{Mesh: m, orders: rebooted, obey: func(h *Host, _ topology.MaintenanceStatus) { h.ShutDown(); h.Start() }}
		in.begin(api.MaintenanceRequest{Step: topology.StepReboot, Hosts: []string{w.Name}})
		if st := in.finish(); st.Outcome != topology.MaintenanceDone || len(in.order) != 1 {
			t.Fatalf("reboot: %s", st)
		}
		m.AwaitReady(2*time.Minute, "web", 1)

		w.MayLeave()
		if err := w.Post(t.Context(), "/v1/leave", nil, nil, nil); err != nil || runsOn(m, w) != 0 {
			t.Fatalf("leave: %v; %d copies run on", err, runsOn(m, w))
		}
	})
}

// TestVolumeMovesAndRuleEvictionsWorkOnWorkerHosts moves data between two workers, and has a reflex evict a copy from one.
func TestVolumeMovesAndRuleEvictionsWorkOnWorkerHosts(t *testing.T) {
	t.Parallel()
	Run(t, Config{Hosts: 3, Workers: 2, Seed: 1, Surge: 1}, func(t *testing.T, m *Mesh) {
		db := App("db", 1)
		db.Place.Require = []string{"worker == 'true'"}
		d := withMirror(t, m, db, "")
		d.write("row")
		from := d.home()
		if holder := d.awaitMirror(); holder.Worker() {
			t.Errorf("worker %s holds the mirror of an app that does not name it", holder.Name)
		}
		to := m.but(m.Hosts[0], from)[0]
		post(m, "/v1/apps/db/move", nil, api.MoveRequest{Host: to.Name})
		d.awaitOn(2*time.Minute, to)
		d.expect("row")
		m.Await(3*time.Minute, "the old directory gone", func(context.Context) error {
			if _, err := os.Stat(d.file(from)); err == nil {
				return errors.New("it is still there")
			}
			return nil
		})

		atOnce(t, m)
		flee := restless("flee")
		flee.Place = db.Place
		m.Apply(flee)
		first, _ := m.moved(time.Minute, "flee", "")
		m.moved(5*time.Minute, "flee", first)
	})
}

// TestWorkersNeverVote takes voters away until a recovery is needed.
func TestWorkersNeverVote(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	t.Parallel()
	Run(t, Config{Hosts: 7, Workers: 4, Seed: 1, Settle: 2 * time.Minute}, func(t *testing.T, m *Mesh) {
		m.Form()
		w := m.Hosts[3]
		one := singleton("one")
		one.Place.Host = w.Name
		m.Apply(one)
		file := m.fill(stored("kept", w))
		m.AwaitReady(time.Minute, "one", 1)

		m.Hosts[2].Crash()
		Sleep(5 * time.Minute)
		onlyWorkersAre(t, m)

		kept := m.History().Running("kept")
		m.Hosts[1].Crash()
		if _, err := tryRecover(t.Context(), w, m.Hosts[1:3]...); api.CodeOf(err) != api.CodeDenied {
			t.Errorf("recover at a worker: %v", err)
		}
		if plan := m.recoverAt(m.Hosts[0], m.Hosts[1:3]...); len(plan.Survivors) != 5 {
			t.Errorf("plan: %+v", plan)
		}
		Sleep(5 * time.Minute)
		m.AwaitVoters(time.Minute, 1)
		m.AwaitReady(time.Minute, "one", 1)
		onlyWorkersAre(t, m)
		if _, err := os.Stat(file); err != nil || !slices.Equal(kept, m.History().Running("kept")) {
			t.Errorf("the copy with data has not run on: %v", err)
		}
	})
}
