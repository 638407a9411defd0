package gossip

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// maxPeers is how many addresses of other hosts are saved. One that answers is enough to rejoin.
const maxPeers = 64

// peerFile saves the addresses of other hosts, so that a restarted host finds its mesh again even if all seeds are
// gone. The saved addresses never expire.
type peerFile struct {
	path string // path of the file; if empty, no addresses are saved

	mu      sync.Mutex // held during file I/O
	removed bool       // the file was removed, and is not written again
	last    []netip.AddrPort
}

// load reads the file; nil means that there is none. Invalid addresses are skipped: a
// damaged file must not keep a host from starting.
func (f *peerFile) load() ([]netip.AddrPort, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.path == "" {
		return nil, nil
	}

	b, err := os.ReadFile(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read known peers: %w", err)
	}
	var texts []string
	if err := json.Unmarshal(b, &texts); err != nil {
		return nil, fmt.Errorf("read known peers in %s: %w; it is written anew once others are met", f.path, err)
	}

	f.last = []netip.AddrPort{}
	for _, t := range texts {
		if a, err := netip.ParseAddrPort(t); err == nil && len(f.last) < maxPeers {
			f.last = append(f.last, a)
		}
	}
	return f.last, nil
}

// save writes the addresses of the other members to the file, omitting hosts that have left. If no other member is known,
// this host may be cut off and need the old addresses to rejoin. In that case save only removes the hosts that have left.
func (f *peerFile) save(members []Member, self string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.path == "" || f.removed {
		return nil
	}

	peers, left := []netip.AddrPort{}, map[netip.AddrPort]bool{}
	for _, m := range members {
		ip, err := netip.ParseAddr(m.Addr)
		at := netip.AddrPortFrom(ip, uint16(m.Port))
		switch {
		case m.Name == self || err != nil:
		case m.Status == StatusLeft:
			left[at] = true
		case len(peers) < maxPeers:
			peers = append(peers, at)
		}
	}

	if len(peers) == 0 {
		peers = slices.DeleteFunc(slices.Clone(f.last), func(a netip.AddrPort) bool { return left[a] })
	}
	if slices.Equal(peers, f.last) {
		return nil
	}

	b, err := json.Marshal(peers)
	if err == nil {
		err = durable.Replace(f.path, b, 0o600)
	}
	if err != nil {
		return fmt.Errorf("save known peers: %w", err)
	}
	f.last = peers
	return nil
}

// remove deletes the file and disables later saves, because a host that has left must not rejoin.
func (f *peerFile) remove() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.removed = true
	if f.path == "" {
		return nil
	}
	if err := os.Remove(f.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("forget known peers: %w", err)
	}
	return nil
}

func addrStrings(addrs []netip.AddrPort) []string {
	out := make([]string, len(addrs))
	for i, a := range addrs {
		out[i] = a.String()
	}
	return out
}
