package virtual

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// runsOn counts the copies that run on a machine.
func runsOn(m *Mesh, h *Host) (n int) {
	for _, p := range m.History().Running("") {
		if p.Host == h.Name {
			n++
		}
	}
	return n
}

// explains checks that a machine that gave up its identity returns an error with the addresses
// of both machines.
func explains(t *testing.T, h, other *Host) {
	t.Helper()
	err := h.Get(t.Context(), "/v1/local/status", nil, nil)
	if err == nil || !strings.Contains(err.Error(), other.Addr+":") || !strings.Contains(err.Error(), h.Addr+":") {
		t.Errorf("%s says %v", h.Name, err)
	}
}

// TestCloneIsDetectedThroughOtherHosts: the clone and the original cannot reach each other. Whether
// the original leads makes no difference.
func TestCloneIsDetectedThroughOtherHosts(t *testing.T) {
	for _, leads := range []bool{false, true} {
		Run(t, Config{Hosts: 4}, func(t *testing.T, m *Mesh) {
			m.Form()
			m.Apply(App("web", 4))
			m.AwaitReady(20*time.Second, "web", 4)
			original := m.Leader()
			if !leads {
				original = m.Hosts[(indexOf(m, original)+1)%4]
			}
			original.Stop()
			clone := original.Clone()
			original.Start()
			m.AwaitMembers(60*time.Second, 4)
			m.Net.Cut(func(from, to string) bool {
				return from == clone.Name && to == original.Name || from == original.Name && to == clone.Name
			})
			clone.Start()
			clone.Renewed(20 * time.Second)
			explains(t, clone, original)
			Sleep(time.Minute)
			if n, all := runsOn(m, clone), len(m.History().Running("web")); n != 0 || all != 4 {
				t.Errorf("%d copies run on the clone, %d in all", n, all)
			}
		})
	}
}

func indexOf(m *Mesh, h *Host) int {
	for i, o := range m.Hosts {
		if o == h {
			return i
		}
	}
	return -1
}

// TestHostAndItsCloneNeverWorkUnderOneIdentityAtOnce: the clone starts while the original is off, so the mesh
// accepts it as the host. Only one of them works at any time. Each gets an identity through
// the command that the error names.
func TestHostAndItsCloneNeverWorkUnderOneIdentityAtOnce(t *testing.T) {
	Run(t, Config{Hosts: 4}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.Apply(App("web", 4))
		m.AwaitReady(20*time.Second, "web", 4)
		original := m.Hosts[3]
		original.Crash()
		clone := original.Clone()
		clone.Start()
		m.AwaitReady(2*time.Minute, "web", 4)
		m.Await(2*time.Minute, "the clone is a member", func(ctx context.Context) error { return clone.Get(ctx, "/v1/mesh", nil, nil) })

		original.Start()
		original.Renewed(20 * time.Second)
		explains(t, original, clone)
		if n := runsOn(m, original); n != 0 {
			t.Errorf("%d copies run on the original", n)
		}
		if err := original.Post(t.Context(), "/v1/join", nil, api.JoinRequest{Name: "h4"}, nil); err == nil {
			t.Error("two machines work with one identity")
		}

		clone.Crash()
		Sleep(30 * time.Second)
		if err := original.Post(t.Context(), "/v1/join", nil, api.JoinRequest{Name: "h4"}, nil); err != nil {
			t.Fatal(err)
		}
		original.Renewed(20 * time.Second)
		m.Await(2*time.Minute, "the original is a member", func(ctx context.Context) error { return original.Get(ctx, "/v1/mesh", nil, nil) })
		clone.Start()
		clone.Renewed(20 * time.Second)
		if err := clone.Post(t.Context(), "/v1/join", nil, api.JoinRequest{Name: "h5"}, nil); err != nil {
			t.Fatal(err)
		}
		clone.Renewed(20 * time.Second)
		m.AwaitMembers(time.Minute, 5)
	})
}

// TestClonedHostStaysIfTheOriginalRejoinsLaterAcrossAPartition: gossip refuses neither machine, because each
// meets only hosts that know the name at its own address. The clone was first, and continues.
func TestClonedHostStaysIfTheOriginalRejoinsLaterAcrossAPartition(t *testing.T) {
	Run(t, Config{Hosts: 4}, func(t *testing.T, m *Mesh) {
		m.Hosts[3].voter = "never" // or each side of the cut would have a quorum, and either machine could win
		m.Form()
		leader, original := m.Leader(), m.Hosts[3]
		unaware := m.Hosts[(indexOf(m, leader)+1)%3]
		original.Crash()
		clone := original.Clone()
		m.Isolate(unaware, original)
		clone.Start()
		awaitStatus(m, leader, "h4", "alive at "+clone.Addr)

		original.Start()
		m.Await(time.Minute, "the original is in gossip", func(ctx context.Context) error {
			var hosts []api.Host
			if err := original.Get(ctx, "/v1/local/hosts", nil, &hosts); err != nil || len(hosts) > 1 {
				return err
			}
			return errors.New("it is alone")
		})
		m.Heal()
		original.Renewed(20 * time.Second)
		explains(t, original, clone)
		m.Await(2*time.Minute, "all hosts know the clone", func(ctx context.Context) error {
			for _, h := range []*Host{leader, unaware, clone} {
				if err := hasStatus(ctx, h, "/v1/local/hosts", "h4", "alive at "+clone.Addr); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// hasStatus returns an error unless the list at path has the host as "STATUS at ADDRESS".
func hasStatus(ctx context.Context, from *Host, path, host, want string) error {
	var hosts []api.Host
	if err := from.Get(ctx, path, nil, &hosts); err != nil {
		return err
	}
	if !slices.ContainsFunc(hosts, func(h api.Host) bool { return h.Name == host && h.Status+" at "+h.Addr == want }) {
		return fmt.Errorf("%s lists %+v", from.Name, hosts)
	}
	return nil
}

func awaitStatus(m *Mesh, from *Host, host, want string) {
	m.t.Helper()
	m.Await(2*time.Minute, host+" is "+want, func(ctx context.Context) error { return hasStatus(ctx, from, "/v1/hosts", host, want) })
}
