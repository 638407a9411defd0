package addresses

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

// load restores the saved state of an earlier run. After a reboot it restores only the tokens of the leases that were given
// back.
func (s *state) load(read func() ([]byte, error), damaged func(error) error) error {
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
			h.on, h.off, h.announced = true, now, len(announceAfter)
			s.held[h.Address.Addr()] = h
		}
	}
	if r.Ended != nil {
		s.returnedTokens = r.Ended
	}
	return nil
}

// save writes the held addresses and the returned lease tokens to disk. The caller holds Keeper.work.
func (s *state) save() error {
	s.mu.Lock()
	r := savedState{Ended: map[netip.Addr]uint64{}}
	for _, h := range s.held {
		r.Held = append(r.Held, h)
	}
	for a, token := range s.returnedTokens {
		if l, ok := s.leases[a]; ok && l.Token <= token { // save a returned token only while its lease is assigned; tokens are never granted twice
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
