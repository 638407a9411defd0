package netns

import (
	"fmt"
	"hash/fnv"
	"net/netip"
	"time"
)

// quarantine is how long a released address is passed over. Other hosts may still send to it.
const quarantine = 10 * time.Minute

// Place is the part of the mesh's network in which a copy gets its address. The zero Place gives
// loopback alone.
type Place struct {
	Block netip.Prefix // of the host; its first address is the gateway
	Group uint32       // the device group of the veth
}

func (p Place) gateway() netip.Addr { return p.Block.Addr().Next() }

// FullError is returned for a block without a free address.
type FullError struct {
	Block netip.Prefix
	Size  int
}

func (e *FullError) Error() string {
	return fmt.Sprintf("all %d addresses of this host's block %s are in use; stop other copies with their own network here, or add a host", e.Size, e.Block)
}

// addresses records the use of addresses, by their last byte, because that names the link.
type addresses struct {
	used  [256]bool
	freed [256]time.Time
}

// take returns a free address of a block. The search begins at a place that depends on key alone,
// so a copy usually gets its former address after a reboot. If all free addresses are in
// quarantine, take returns the one that was released first.
func (a *addresses) take(block netip.Prefix, key string, now time.Time) (netip.Addr, error) {
	size := 1<<min(32-block.Bits(), 8) - 3 // without the first, the gateway and the last
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(key)) // never fails
	addr, start, best := block.Addr().As4(), int(hash.Sum32()>>1), -1
	for i := range max(size, 0) {
		last := int(addr[3]) + 2 + (start%size+i)%size
		if a.used[last] {
			continue
		}
		if best < 0 || a.freed[last].Before(a.freed[best]) {
			best = last
		}
		if now.Sub(a.freed[last]) >= quarantine {
			break
		}
	}
	if best < 0 {
		return netip.Addr{}, &FullError{block, max(size, 0)}
	}
	addr[3], a.used[best] = byte(best), true
	return netip.AddrFrom4(addr), nil
}

// hold marks an address as used. It ignores the zero Addr.
func (a *addresses) hold(addr netip.Addr) {
	if addr.Is4() {
		a.used[addr.As4()[3]] = true
	}
}

// free puts an address into quarantine. It ignores the zero Addr.
func (a *addresses) free(addr netip.Addr, now time.Time) {
	if addr.Is4() {
		last := addr.As4()[3]
		a.used[last], a.freed[last] = false, now
	}
}
