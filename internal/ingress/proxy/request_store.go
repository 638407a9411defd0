package proxy

import (
	"encoding/binary"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// The bounds of the stored requests, in bytes. The 2,048 apps that can have routes get two pages for each severity.
const (
	maxStoredBytes = 24 << 20 // for all apps
	maxRingBytes   = 1 << 20  // for one severity of one app
	pageBytes      = 2 << 10

	maxStoredPath = 200
	maxStoredWord = 64 // a method or a version
)

// recordHeadBytes is the size of the numbers with which a stored request begins. Its four texts follow, each after a byte
// with its length.
const recordHeadBytes = 8 + 8 + 4 + 2 + 1

// requestStore keeps the last requests of one app. Each severity has a ring of its own, so only a failure replaces a failure.
type requestStore [severities]requestRing

// requestRing holds encoded requests in pages, and reuses its oldest page when it is full. A full ring therefore allocates
// nothing, and the garbage collector has no records to scan.
type requestRing struct {
	mu       sync.Mutex
	pages    [][]byte
	newest   int // the index of the page that is being filled; the next page is the oldest
	maxPages int
}

// storesFor returns a store for each app that has a route, with equal shares of maxStoredBytes. An app keeps its earlier store.
func storesFor(routes []Route, earlier map[string]*requestStore) map[string]*requestStore {
	stores := map[string]*requestStore{}
	for _, r := range routes {
		if stores[r.App] = earlier[r.App]; stores[r.App] == nil {
			stores[r.App] = new(requestStore)
		}
	}
	for _, store := range stores {
		share := min(maxStoredBytes/len(stores)/len(store), maxRingBytes)
		for i := range store {
			store[i].setMaxPages(max(share/pageBytes, 1))
		}
	}
	return stores
}

func (s *requestStore) add(r *Request) {
	texts := [...]string{r.ID, clip.To(r.Method, maxStoredWord), clip.To(r.Path, maxStoredPath), clip.To(r.Version, maxStoredWord)}
	size := recordHeadBytes
	for _, text := range texts {
		size += 1 + len(text)
	}

	ring := &s[r.severity()]
	ring.mu.Lock()
	defer ring.mu.Unlock()
	if len(ring.pages) == 0 || len(ring.pages[ring.newest])+size > pageBytes {
		ring.turnPage()
	}
	page := binary.LittleEndian.AppendUint64(ring.pages[ring.newest], uint64(r.Time.UnixNano()))
	page = binary.LittleEndian.AppendUint64(page, uint64(r.Took))
	page = binary.LittleEndian.AppendUint32(page, uint32(r.Copy))
	page = binary.LittleEndian.AppendUint16(page, uint16(r.Status))
	page = append(page, r.GRPCStatus)
	for _, text := range texts {
		page = append(append(page, byte(len(text))), text...)
	}
	ring.pages[ring.newest] = page
}

// Records are encoded requests. They pass from the ingress to its agent, which may be of a later release: another encoding
// needs another field in that message.
type Records []byte

// Requests returns a copy of the stored requests of an app. It is not nil.
func (s *Server) Requests(app string) Records {
	if store := s.routing.Load().stores[app]; store != nil {
		return store.copyRecords()
	}
	return Records{}
}

func (s *requestStore) copyRecords() Records {
	all := Records{}
	for i := range s {
		all = append(all, s[i].copyRecords()...)
	}
	return all
}

// All yields the requests, but not in the order of their times. It ends at a record that is incomplete.
func (records Records) All() iter.Seq[Request] {
	return func(yield func(Request) bool) {
		for rest := records; len(rest) >= recordHeadBytes; {
			r := Request{
				Time:       time.Unix(0, int64(binary.LittleEndian.Uint64(rest))).UTC(),
				Took:       time.Duration(binary.LittleEndian.Uint64(rest[8:])),
				Copy:       int(int32(binary.LittleEndian.Uint32(rest[16:]))),
				Status:     int(binary.LittleEndian.Uint16(rest[20:])),
				GRPCStatus: rest[22],
			}
			rest = rest[recordHeadBytes:]
			for _, text := range [...]*string{&r.ID, &r.Method, &r.Path, &r.Version} {
				if len(rest) == 0 || len(rest) <= int(rest[0]) {
					return
				}
				end := 1 + int(rest[0])
				*text, rest = string(rest[1:end]), rest[end:]
			}
			if !yield(r) {
				return
			}
		}
	}
}

// turnPage makes an empty page the newest. The caller holds r.mu.
func (r *requestRing) turnPage() {
	if len(r.pages) < r.maxPages {
		r.newest = min(r.newest+1, len(r.pages))
		r.pages = slices.Insert(r.pages, r.newest, make([]byte, 0, pageBytes))
		return
	}
	r.newest = (r.newest + 1) % len(r.pages)
	r.pages[r.newest] = r.pages[r.newest][:0]
}

// oldestFirst returns the pages in the order of their age. The caller holds r.mu.
func (r *requestRing) oldestFirst() [][]byte {
	oldest := min(r.newest+1, len(r.pages))
	return slices.Concat(r.pages[oldest:], r.pages[:oldest])
}

// setMaxPages sets the size of the ring, and drops the oldest pages that exceed it.
func (r *requestRing) setMaxPages(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.maxPages = n; len(r.pages) > n {
		r.pages, r.newest = slices.Clone(r.oldestFirst()[len(r.pages)-n:]), n-1
	}
}

func (r *requestRing) copyRecords() []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Concat(r.oldestFirst()...)
}
