package netns

import (
	"fmt"
	"hash/fnv"
	"net/netip"
	"time"
)

// quarantine is how long a released address is not reused, because other hosts may still send to it.
const quarantine = 10 * time.Minute

// Subnet is the part of the mesh's network in which a copy gets its address. With the zero Subnet, a copy gets only loopback.
type Subnet struct {
	Block netip.Prefix // the host's address block, whose first usable address is the gateway
	Group uint32       // the device group of the veth
}

func (s Subnet) gateway() netip.Addr { return s.Block.Addr().Next() }

// FullError is returned for a block without a free address.
type FullError struct {
	Block netip.Prefix
	Size  int
}

func (e *FullError) Error() string {
	return fmt.Sprintf("all %d addresses of this host's block %s are in use; stop other copies with their own network here, or add a host", e.Size, e.Block)
}

// addressPool records which addresses of a host's address block are in use. It is indexed by an address's last byte, which
// is also the number in the name of its veth.
type addressPool struct {
	used  [256]bool
	freed [256]time.Time
}

// allocate reserves a free address of a block. The search begins at a hash of key, so a copy usually gets its former
// address after a reboot. If all free addresses are in quarantine, allocate returns the one that was released first.
func (a *addressPool) allocate(block netip.Prefix, key string, now time.Time) (netip.Addr, error) {
	size := 1<<min(32-block.Bits(), 8) - 3 // excludes the network, gateway and broadcast addresses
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

// markUsed marks an address as used. It ignores the zero Addr.
func (a *addressPool) markUsed(addr netip.Addr) {
	if addr.Is4() {
		a.used[addr.As4()[3]] = true
	}
}

// free puts an address into quarantine. It ignores the zero Addr.
func (a *addressPool) free(addr netip.Addr, now time.Time) {
	if addr.Is4() {
		last := addr.As4()[3]
		a.used[last], a.freed[last] = false, now
	}
}
