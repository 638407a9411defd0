package floating

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
)

// savedState is the part of the state that is saved, to survive a restart of the agent.
type savedState struct {
	Held  []*heldAddress        `json:"held,omitempty"`
	Ended map[netip.Addr]uint64 `json:"ended,omitempty"`
}

// load restores the state that an earlier agent saved. Held addresses are restored only within the same boot, since a reboot
// clears the interfaces. The list of released leases is always restored, because this host must never use them again.
func (s *claimState) load(read func() ([]byte, error), damaged func(error) error) error {
	var r savedState
	data, err := read()
	if err == nil && len(data) > 0 {
		if bad := json.Unmarshal(data, &r); bad != nil {
			r = savedState{}
			if damaged != nil {
				err = damaged(bad)
			}
		}
	}
	if err != nil {
		return fmt.Errorf("load claimed addresses: %w", err)
	}

	boot, now := s.clock()
	for _, h := range r.Held {
		if h.Boot == boot && h.Address.IsValid() {
			h.onInterface, h.offSince, h.announced = true, now, len(announceAfter)
			s.held[h.Address.Addr()] = h
		}
	}
	if r.Ended != nil {
		s.returnedTokens = r.Ended
	}
	return nil
}

// save writes to disk which addresses this host holds and which leases it has released. The caller holds the Manager's ioMu.
func (s *claimState) save() error {
	s.mu.Lock()
	r := savedState{Ended: map[netip.Addr]uint64{}}
	for _, h := range s.held {
		r.Held = append(r.Held, h)
	}
	for a, token := range s.returnedTokens {
		// A released lease needs remembering only while the assignments still list it. After that it cannot return, because
		// every new lease has a higher token.
		if l, ok := s.leases[a]; ok && l.Token <= token {
			r.Ended[a] = token
		}
	}
	slices.SortFunc(r.Held, func(a, b *heldAddress) int { return a.Address.Addr().Compare(b.Address.Addr()) })
	data, err := json.Marshal(r)
	s.mu.Unlock()

	if err == nil {
		err = s.write(data)
	}
	if err != nil {
		return fmt.Errorf("save claimed addresses: %w", err)
	}
	return nil
}
