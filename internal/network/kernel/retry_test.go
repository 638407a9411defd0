package kernel

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"

	"pgregory.net/rapid"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

func TestAttemptsGoToOtherHostsAndThenToOtherBackends(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var backends []names.Backend
		byHost := map[int]int{}
		for n, host := range rapid.SliceOfN(rapid.IntRange(1, 4), 1, 12).Draw(t, "hosts") {
			backends = append(backends, names.Backend{N: n, Host: fmt.Sprint("h", host)})
			byHost[host]++
		}

		orders := planAttempts(backends)
		if len(orders) != min(len(backends), maxAttempts) {
			t.Fatalf("%d attempts", len(orders))
		}
		even := len(orders) > 1 && 2*max(byHost[1], byHost[2], byHost[3], byHost[4]) <= len(backends)
		for i, b := range backends {
			if !slices.Contains(orders[0], b) || even && !slices.Contains(orders[1], b) {
				t.Fatalf("%v gets no first or no second SYN: %v", b, orders)
			}
			tried, triedHosts := map[int]bool{}, map[string]bool{}
			for attempt, order := range orders {
				tried[order[i].N], triedHosts[order[i].Host] = true, true
				if len(order) != len(backends) || len(tried) != attempt+1 || len(triedHosts) != min(attempt+1, len(byHost)) {
					t.Fatalf("attempt %d at index %d: %v", attempt+1, i, orders)
				}
			}
		}
	})
}

// The table does not change here, so no agent is needed. Without the rules, half of the connections hang.
func TestRepeatedSYNGoesToAnotherHost(t *testing.T) {
	bothFamilies(t, func(t *testing.T, h *host) {
		silent := h.copyOf("silent")
		h.sh(fmt.Sprintf("nft 'table inet fault { chain drops { type filter hook input priority 0; tcp dport %d drop; }; }'", silent.Port()))
		service := h.service(1, h.copyOf("a"), silent, h.copyOf("b"), silent)
		for i, host := range []string{"h1", "h2", "h3", "h2"} {
			service.Ports[0].Backends[i].Host = host
		}
		h.apply(service)

		var clients sync.WaitGroup
		for range 60 {
			clients.Go(func() {
				if got := ask(h.dial("tcp", 1)); got != "a" && got != "b" {
					t.Error(got)
				}
			})
		}
		clients.Wait()

		// The connections keep the host's timeouts, and the agent learns which service to examine.
		if rules := h.sh("nft list ruleset"); strings.Contains(rules, "established") {
			t.Errorf("the policy sets more than the timeout of a SYN:\n%s", rules)
		}
		var reader UnansweredSYNReader
		defer reader.Close()
		waittest.For(t, "the service is noted as unanswered", func() error {
			ask(h.dial("tcp", 1)) // the set forgets its elements
			if list, err := reader.Read(h.prefix); !slices.Contains(list, netip.AddrPortFrom(service.Addr, 80)) {
				return fmt.Errorf("the set has %v: %w", list, err)
			}
			return nil
		})
	})
}
