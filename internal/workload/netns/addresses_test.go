package netns

import (
	"errors"
	"net/netip"
	"strconv"
	"testing"
	"time"
)

func TestSubnetAddressesAreAllocatedOnce(t *testing.T) {
	for text, want := range map[string][3]int{"10.198.1.0/24": {253, 2, 254}, "10.198.1.64/29": {5, 66, 70}, "10.198.0.0/22": {253, 2, 254}, "10.198.1.0/31": {}} {
		var a addressPool
		block, seen := netip.MustParsePrefix(text), map[netip.Addr]bool{}
		for i := range want[0] {
			addr, err := a.allocate(block, strconv.Itoa(i), time.Now())
			if err != nil || seen[addr] || !block.Contains(addr) || int(addr.As4()[3]) < want[1] || int(addr.As4()[3]) > want[2] {
				t.Fatalf("%s: address %d is %v (%v)", block, i, addr, err)
			}
			seen[addr] = true
		}
		_, err := a.allocate(block, "more", time.Now())
		if full, ok := errors.AsType[*FullError](err); !ok || full.Size != want[0] {
			t.Errorf("%s: %v, want it full with %d", block, err, want[0])
		}
	}
}

func TestReleasedAddressIsReusedLast(t *testing.T) {
	var a addressPool
	block, now := netip.MustParsePrefix("10.198.1.0/29"), time.Now()
	cycle := func() netip.Addr {
		addr, _ := a.allocate(block, "web/1", now)
		now = now.Add(time.Second)
		a.free(addr, now)
		return addr
	}
	seen := map[netip.Addr]bool{}
	first := cycle()
	for range 4 {
		seen[cycle()] = true
	}
	if len(seen) != 4 || seen[first] {
		t.Errorf("after %v came %v, want the four others", first, seen)
	}
	if got := cycle(); got != first {
		t.Errorf("with all in quarantine: %v, want the oldest, %v", got, first)
	}
	if got, _ := new(addressPool).allocate(block, "web/1", now); got != first {
		t.Errorf("after a reboot: %v, want %v again", got, first)
	}
}
