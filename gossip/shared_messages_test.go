package gossip

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// keeper shares every note that it receives, as callers of the pool do after verifying a note.
type keeper struct {
	mu   sync.Mutex
	host *host
	has  [][]byte
}

func keepNotes(h *host) *keeper {
	k := &keeper{host: h}
	h.OnSharedMessage(func(b []byte) { k.add(bytes.Clone(b)) })
	return k
}

func (k *keeper) add(b []byte) {
	k.mu.Lock()
	if slices.ContainsFunc(k.has, func(o []byte) bool { return bytes.Equal(o, b) }) {
		k.mu.Unlock()
		return
	}
	k.has = append(slices.Clone(k.has), b)
	has := k.has
	k.mu.Unlock()
	k.host.SetSharedMessages(has)
}

func (k *keeper) knows(text string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.ContainsFunc(k.has, func(o []byte) bool { return string(o) == text })
}

func TestSharedMessagesReachAllHosts(t *testing.T) {
	inMesh(t, func(m *mesh) {
		hosts := m.five()
		var keepers []*keeper
		for _, h := range hosts {
			keepers = append(keepers, keepNotes(h))
		}
		all := func(text string) func() bool {
			return func() bool {
				return !slices.ContainsFunc(keepers, func(k *keeper) bool { return !k.knows(text) })
			}
		}
		long := strings.Repeat("x", MaxSharedMessageSize)
		keepers[2].add([]byte(long))
		m.within(30*time.Second, "all have the first note", all(long))
		for i := range 5 {
			keepers[i].add([]byte(fmt.Sprint("note ", i)))
		}
		for i := range 5 {
			m.within(30*time.Second, "all have every note", all(fmt.Sprint("note ", i)))
		}
		late := m.start(m.config(6, 1))
		keepers = append(keepers, keepNotes(late))
		m.within(30*time.Second, "a newcomer has them too", all(long))
		m.within(30*time.Second, "a newcomer has them too", all("note 4"))
	})
}

func TestOversizedOrMalformedGossipMessagesAreIgnored(t *testing.T) {
	tb := newVitalsTable("h1", func() {})
	heard := 0
	tb.sharedMessages.onReceive = func([]byte) { heard++ }
	tb.sharedMessages.callReceiveHandler(make([]byte, MaxSharedMessageSize+1))
	for _, b := range [][]byte{nil, {0, 0}, {0, 0, 0, 9, 1}, {0xff, 0xff, 0xff, 0xff, 1}, {0, 0, 0, 3, 0, 9, 1}, {0, 0, 0, 1, 7}} {
		if _, ok := tb.sharedMessages.receiveEncodedMessages(b); ok {
			t.Errorf("%v was understood", b)
		}
	}
	if heard != 0 {
		t.Errorf("%d notes were heard of none", heard)
	}
	rest, ok := tb.sharedMessages.receiveEncodedMessages([]byte{0, 0, 0, 4, 0, 2, 'h', 'i', 'x'})
	if !ok || heard != 1 || string(rest) != "x" {
		t.Errorf("ok %v, heard %d, rest %q", ok, heard, rest)
	}
}

// TestGossipMessageWhoseHandlerPanicsDoesNotBlockLaterOnes: a note reaches a host by gossip and in each exchange of state, and
// the host panics on it. It stays a member and hears other notes (S14).
func TestGossipMessageWhoseHandlerPanicsDoesNotBlockLaterOnes(t *testing.T) {
	inMesh(t, func(m *mesh) {
		hosts := m.five()
		sender, k := keepNotes(hosts[0]), &keeper{host: hosts[1]}
		for _, h := range hosts[2:] { // they pass notes on; the sender alone may miss a host
			keepNotes(h)
		}
		var dropped atomic.Int32
		hosts[1].OnSharedMessage(func(b []byte) {
			if string(b) == "poison" {
				dropped.Add(1)
				panic("poison")
			}
			k.add(bytes.Clone(b))
		})
		sender.add([]byte("poison"))
		m.within(30*time.Minute, "the note comes again and again", func() bool { return dropped.Load() > 8 })
		sender.add([]byte("sound"))
		m.within(30*time.Second, "the next note arrives", func() bool { return k.knows("sound") })
	})
}
