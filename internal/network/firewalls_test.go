package network

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/network/firewall"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

func TestFirewallRulesAreSyncedOnlyAfterAChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var (
			mu      sync.Mutex
			calls   []string
			digest  uint64
			failure error
		)
		called := func(name string) error {
			mu.Lock()
			defer mu.Unlock()
			calls = append(calls, name)
			return failure
		}
		log := slog.New(slog.DiscardHandler)
		f, d := newFirewallSyncer(firewall.Host{}, mesh.NewHostWarnings(log, make(chan struct{}, 1)), log), NewServiceDirectory()
		f.open = func(context.Context, firewall.RequiredTraffic) (firewall.Result, error) {
			return firewall.Result{}, called("open")
		}
		f.remove = func(context.Context) error { return called("remove") }
		f.legacyDigest = func() uint64 { mu.Lock(); defer mu.Unlock(); return digest }
		after := func(what, want string, wait time.Duration, change func()) {
			t.Helper()
			mu.Lock()
			calls = nil
			change()
			mu.Unlock()
			time.Sleep(wait)
			synctest.Wait()
			mu.Lock()
			defer mu.Unlock()
			if got := strings.Join(calls, " "); got != want {
				t.Errorf("%s: %q, want %q", what, got, want)
			}
		}
		publish := func(current, own bool) func() {
			s := &servicesSnapshot{current: current, dataPlaneStatus: dataPlaneStatus{mode: api.ServicesKernel}}
			if own {
				s.view.Network = &names.Network{Range: netip.MustParsePrefix("10.198.0.0/16")}
			}
			return func() { d.publish(s) }
		}
		publish(false, false)()
		go f.run(t.Context(), d)

		after("no table yet", "", time.Hour, func() {})
		after("stored table", "open", time.Hour, publish(false, true))
		after("equal network", "", time.Hour, publish(true, true))
		after("change of nftables", "open", time.Hour, func() { wakeup.Send(f.rulesChanged) })
		after("change of legacy iptables", "open", time.Hour, func() { digest++; publish(true, true)() })
		after("one failure", "open", failureRetry/2, func() { failure = errors.New("locked"); wakeup.Send(f.rulesChanged) })
		if notes := f.warnings.List(); notes != nil {
			t.Errorf("one failure: %q", notes)
		}
		after("more failures", "open open", 3*failureRetry, func() {})
		if notes := f.warnings.List(); len(notes) != 1 || !strings.HasSuffix(notes[0], ": locked") {
			t.Errorf("more failures: %q", notes)
		}
		after("success", "open", time.Hour, func() { failure = nil })
		after("no own network", "remove", time.Hour, publish(true, false))
		after("change without own network", "", time.Hour, func() { wakeup.Send(f.rulesChanged); digest++; publish(true, false)() })
		if notes := f.warnings.List(); notes != nil {
			t.Errorf("at the end: %q", notes)
		}
	})
}
