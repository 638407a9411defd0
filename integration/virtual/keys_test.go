package virtual

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

const day = 24 * time.Hour

// identity returns the identity on the disk of a host.
func (h *Host) identity() *trust.Identity {
	h.mesh.t.Helper()
	id, err := trust.LoadIdentity(filepath.Join(h.dataDir(), "identity"))
	if err != nil {
		h.mesh.t.Fatal(err)
	}
	return id
}

// story returns the events that match a filter, one on each line.
func (m *Mesh) story(filter string) string {
	m.t.Helper()
	var all strings.Builder
	err := m.Up()[0].Stream(m.t.Context(), "/v1/events", url.Values{"since": {"24h"}, "filter": {filter}}, func(line []byte) bool {
		all.WriteString(string(line) + "\n")
		return true
	})
	if err != nil {
		m.t.Fatal(err)
	}
	return all.String()
}

// awaitKeys waits until n hosts have confirmed a generation of the gossip key as the only one, and
// report certificates that have not ended.
func (m *Mesh) awaitKeys(within time.Duration, generation uint64, n int) (st api.KeyStatus) {
	m.t.Helper()
	took := m.Await(within, "keys", func(ctx context.Context) error {
		st = api.KeyStatus{}
		if err := m.Get(ctx, "/v1/keys", nil, &st); err != nil {
			return err
		}
		good := slices.DeleteFunc(slices.Clone(st.Hosts), func(h api.HostKeys) bool {
			return !h.Current || h.Away || h.CertificateEnds.Before(time.Now())
		})
		if st.Generation != generation || st.Phase != topology.GossipSteady || st.Waiting != "" || len(good) != n {
			return fmt.Errorf("%+v", st)
		}
		return nil
	})
	m.t.Logf("key %d and a valid certificate on %d hosts after %s", generation, n, took)
	return st
}

func (m *Mesh) rotate() {
	m.t.Helper()
	if err := m.Leader().Post(m.t.Context(), "/v1/keys/rotate", nil, nil, nil); err != nil {
		m.t.Fatal(err)
	}
}

func (m *Mesh) forceRemove(h *Host) {
	m.t.Helper()
	m.remove(m.Leader(), h, api.RemoveRequest{Force: true})
}

// remove removes h through the client, which repeats its request until the removal is done.
func (m *Mesh) remove(at, h *Host, req api.RemoveRequest) api.Removal {
	m.t.Helper()
	removal, err := client.New(hidden.With(client.Config{}, at.Client)).RemoveHost(m.t.Context(), h.Name, req, 2*time.Minute)
	m.must("remove "+h.Name, err)
	return removal
}

// byRole returns the voters that follow, and the hosts without a vote.
func (m *Mesh) byRole() (followers, others []*Host) {
	m.t.Helper()
	leader, voters := m.Leader(), m.AwaitVoters(time.Minute, targetVoters(len(m.Hosts)))
	for _, h := range m.Hosts {
		if !slices.Contains(voters, h.Name) {
			others = append(others, h)
		} else if h != leader {
			followers = append(followers, h)
		}
	}
	return followers, others
}

// Certificates last two minutes while apps change. The agent of one host is away for longer than that.
func TestCertificatesRenewUnderLoad(t *testing.T) {
	tiertest.Slow(t, "takes seconds of CPU time for one history")
	Run(t, Config{Hosts: 5, Seed: 1, CertificateLife: 2 * time.Minute}, func(t *testing.T, m *Mesh) {
		m.Form()
		web := App("web", 10)
		web.Disconnect.Grace = intent.Duration(time.Hour)
		m.Apply(web)
		m.AwaitReady(30*time.Second, "web", 10)
		_, others := m.byRole()
		sleeper, before, elections := others[0], m.History().Running("web"), m.Elections()
		key := sleeper.identity().Credentials().KeyPEM
		for i := 0; strings.Count(m.story("host.*.certificate_renewed"), "\n") < 50; i++ {
			switch i {
			case 2:
				sleeper.Kill()
			case 12:
				if ends := sleeper.identity().Expires(); !ends.Before(time.Now()) {
					t.Fatalf("the certificate of the sleeper lasts until %s", ends)
				}
				sleeper.Start()
				m.awaitKeys(5*time.Second, 1, 5)
			case 60:
				t.Fatal("too few renewals")
			}
			if err := m.TryApply(t.Context(), []intent.App{App("load", 1+i%3)}, m.Up()[i%len(m.Up())]); err != nil {
				t.Fatalf("change %d: %v", i, err)
			}
			Sleep(20 * time.Second)
		}
		m.awaitKeys(5*time.Second, 1, 5)
		if after := m.History().Running("web"); !reflect.DeepEqual(before, after) || m.Elections() != elections {
			t.Errorf("%d more elections; copies before: %v\nafter: %v", m.Elections()-elections, before, after)
		}
		if n := strings.Count(m.story("host.*.certificate_renewed"), `"expired":true`); n != 1 {
			t.Errorf("%d certificates were renewed after their end, want only that of the sleeper", n)
		}
		if id := sleeper.identity(); id.Expires().Before(time.Now()) || !bytes.Equal(id.Credentials().KeyPEM, key) {
			t.Errorf("the stored certificate ends at %s, or has another key", id.Expires())
		}
	})
}

func TestMeshRecoversAfterAllCertificatesExpire(t *testing.T) {
	for _, hosts := range []int{1, 4} {
		t.Run(fmt.Sprintf("hosts=%d", hosts), func(t *testing.T) {
			Run(t, Config{Hosts: hosts, Seed: 1}, func(t *testing.T, m *Mesh) {
				m.Form()
				m.Apply(App("web", hosts))
				m.AwaitReady(30*time.Second, "web", hosts)
				for _, h := range m.Hosts {
					h.Crash()
				}
				Sleep(200 * day)
				for _, h := range m.Hosts {
					if ends := h.identity().Expires(); ends.After(time.Now()) {
						t.Fatalf("the certificate of %s lasts until %s", h.Name, ends)
					}
					h.Start()
				}
				m.awaitKeys(3*time.Minute, 1, hosts) // gossip may begin as two islands
				m.AwaitReady(time.Minute, "web", hosts)
			})
		})
	}
}

// All hosts start with ended certificates, and one voter has a wrong clock. Of two hosts it is the only
// voter, and signs by that clock for a minute.
func TestMeshWithExpiredCertificatesRecoversDespiteAWrongVoterClock(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	for _, c := range []struct {
		hosts int
		wrong time.Duration
	}{{2, 1000 * day}, {2, -300 * day}, {3, 1000 * day}, {3, -300 * day}} {
		t.Run(fmt.Sprintf("hosts=%d,days=%d", c.hosts, c.wrong/day), func(t *testing.T) {
			Run(t, Config{Hosts: c.hosts, Seed: 1}, func(t *testing.T, m *Mesh) {
				m.Form()
				first := m.Leader()
				for _, wrong := range []time.Duration{c.wrong, 0} {
					for _, h := range m.Hosts {
						h.Crash()
					}
					Sleep(400 * day)
					first.ClockError = wrong
					for _, h := range m.Hosts {
						h.Start()
					}
					Sleep(90 * time.Second) // the leader takes another time after a minute
					m.AwaitMembers(2*time.Minute, c.hosts)
					m.Apply(App("web", c.hosts))
					m.AwaitReady(30*time.Second, "web", c.hosts)
				}
				m.awaitKeys(10*time.Second, 1, c.hosts)
			})
		})
	}
}

func TestFailingRenewalCausesAWarning(t *testing.T) {
	Run(t, Config{Hosts: 2, Seed: 1, CertificateLife: 2 * time.Minute}, func(t *testing.T, m *Mesh) {
		m.Form()
		h := m.Hosts[1]
		noted := func(want bool, text string) func(context.Context) error {
			return func(ctx context.Context) error {
				var raw json.RawMessage
				if err := h.Get(ctx, "/v1/local/hosts", nil, &raw); err != nil || strings.Contains(string(raw), text) != want {
					return errors.Join(err, errors.New(string(raw)))
				}
				return nil
			}
		}
		m.Isolate(h)
		m.Await(100*time.Second, "a note before the end", noted(true, "is not renewed: no voter"))
		m.Heal()
		m.Await(30*time.Second, "no note", noted(false, "is not renewed"))

		// A directory in place of the file makes each write fail.
		file := filepath.Join(h.dataDir(), "identity", "identity.json")
		if err := errors.Join(os.Remove(file), os.MkdirAll(filepath.Join(file, "x"), 0o700)); err != nil {
			t.Fatal(err)
		}
		Sleep(150 * time.Second)
		m.Await(time.Second, "a note about the disk", noted(true, "in use but not stored"))
		m.awaitKeys(time.Second, 1, 2)
		if err := os.RemoveAll(file); err != nil {
			t.Fatal(err)
		}
		m.Await(10*time.Second, "no note", noted(false, "in use but not stored"))
		if ends := h.identity().Expires(); ends.Before(time.Now()) {
			t.Errorf("the stored certificate ended at %s", ends)
		}
	})
}

// Of ten hosts a voter is off, another host is off, and a third is cut off, during two rotations. The
// leader dies in the second.
func TestGossipKeyRotatesWhileHostsAreAway(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	Run(t, Config{Hosts: 10, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		followers, others := m.byRole()
		first := m.Hosts[0].identity().GossipKeys().Primary
		followers[0].Crash()
		others[0].Crash()
		m.Isolate(others[1])
		m.rotate()
		m.awaitKeys(40*time.Second, 2, 7)
		if failed := m.story("host.*.failed"); strings.Count(failed, "\n") != 3 {
			t.Errorf("want only the three hosts that are away to fail:\n%s", failed)
		}

		leader := m.Leader()
		m.rotate()
		leader.Kill()
		m.awaitKeys(time.Minute, 3, 6)
		m.Heal()
		for _, h := range []*Host{leader, followers[0], others[0]} {
			h.Start()
		}
		m.awaitKeys(time.Minute, 3, 10)
		m.AwaitMembers(time.Minute, 10)

		now := leader.identity().GossipKeys()
		if now.Step != 6 || now.Other != nil || m.gossipAdmits(first) || !m.gossipAdmits(now.Primary) {
			t.Errorf("with %v, want only the new key to be accepted", now)
		}
		if all := m.story(">") + m.log.String(); strings.Contains(all, base64.StdEncoding.EncodeToString(now.Primary)) || !strings.Contains(all, "retire key 2") {
			t.Error("events and logs hold the key, or lack the rotation")
		}
	})
}

// gossipAdmits reports whether a new member with a key gets into the gossip of the mesh.
func (m *Mesh) gossipAdmits(key []byte) bool {
	m.t.Helper()
	h := &Host{Name: "visitor", Addr: addrOf(len(m.Hosts) + 1), mesh: m}
	m.Net.setPower(h.Name, powerOn)
	pool, err := gossip.New(gossip.Config{
		Name: h.Name, MeshID: m.Hosts[0].identity().Peer().MeshID, Key: key, Seeds: []string{m.Hosts[0].Addr}, Transport: h.transport(),
	})
	if err != nil {
		m.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(m.t.Context(), 3*time.Second)
	defer cancel()
	if err := pool.Run(ctx); err != nil {
		m.t.Fatal(err)
	}
	return len(pool.Members()) > 1
}

// Two hosts return after the others have forgotten them, and the seeds of their join are gone. With the
// old key they meet only each other.
func TestHostsReturningTogetherAfterAGossipKeyRotationRejoin(t *testing.T) {
	Run(t, Config{Hosts: 5, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		Sleep(2 * time.Second)
		_, away := m.byRole()
		for _, h := range m.Hosts {
			h.Crash()
		}
		for _, h := range m.Hosts {
			if !slices.Contains(away, h) {
				h.Start()
			}
		}
		m.rotate()
		m.awaitKeys(time.Minute, 2, 3)
		for _, h := range away {
			if err := os.Remove(filepath.Join(h.dataDir(), "peers.json")); err != nil {
				t.Fatal(err)
			}
			h.Start()
		}
		m.awaitKeys(30*time.Second, 2, 5)
		m.AwaitMembers(time.Minute, 5)
	})
}

// Two of three voters return with different keys, one of them at a new address, and no leader is left.
func TestVotersWithDifferentKeysElectALeader(t *testing.T) {
	Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		followers, _ := m.byRole()
		leader := m.Leader()
		followers[0].Crash()
		m.rotate()
		m.awaitKeys(40*time.Second, 2, 2)
		Sleep(2 * time.Second)
		leader.Crash()
		followers[1].Crash()
		followers[0].Move(addrOf(9))
		followers[0].Start()
		followers[1].Start()
		m.awaitKeys(time.Minute, 2, 2)
	})
}

func TestRemovedHostGetsNoKeysAndLearnsOfItsRemoval(t *testing.T) {
	Run(t, Config{Hosts: 2, Seed: 1, CertificateLife: 2 * time.Minute}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.Apply(App("web", 2))
		m.AwaitReady(30*time.Second, "web", 2)
		h := m.Hosts[1]
		h.Kill()
		Sleep(20 * time.Second)
		m.forceRemove(h)
		m.rotate()
		m.awaitKeys(30*time.Second, 2, 1)
		Sleep(2 * time.Minute)

		conn := m.dialMesh(m.Hosts[0], h, trust.ALPNKeys)
		defer conn.Close()
		var answer map[string]any
		err := trust.Send(conn, trust.Authority{}, "keys request", map[string]bool{"renew": true})
		if err == nil {
			_, err = h.identity().ReceiveAndVerify(conn, "keys answer", &answer)
		}
		if err != nil || answer["cert"] != nil || answer["gossip"] != nil || answer["refused"] == nil {
			t.Errorf("the removed host gets %v, %v", answer, err)
		}

		h.Start()
		h.life.mu.Lock()
		h.life.asked = true // the agent of a removed host ends by itself
		h.life.mu.Unlock()
		defer h.life.cancel()
		h.ended()
		if _, err := os.Stat(filepath.Join(h.dataDir(), "identity")); !os.IsNotExist(err) {
			t.Errorf("the removed host keeps its identity: %v", err)
		}
		m.AwaitReady(30*time.Second, "web", 2)
	})
}
