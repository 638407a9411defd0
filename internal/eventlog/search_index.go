package eventlog

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"slices"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/events"
)

// searchIndex lists the records of one segment, so that the many rounds of a root-cause search share one scan. The first
// search builds it, and later ones add the new records. It only names candidates: each is read from the disk and checked.
type searchIndex struct {
	mu      sync.Mutex
	entries []searchEntry // oldest first; an entry never changes once update has returned it
	end     int64         // offset up to which the segment has been scanned
	lastSeq uint64
}

type searchEntry struct {
	offset    int64
	size      uint16
	id, owner uint16 // hashes of the event's id, and of subjectOwner
	// mayBeLatest is false if the event has no category, or if a later one is known to have the same subject and category.
	mayBeLatest bool
}

func shortHash(b []byte) uint16 { return uint16(crc32.Checksum(b, crcTable())) }

// subjectOwner returns the first two parts of a subject, such as "app/web" of "app/web/2".
func subjectOwner(subject []byte) []byte {
	area, rest, _ := bytes.Cut(subject, []byte("/"))
	name, _, _ := bytes.Cut(rest, []byte("/"))
	return subject[:min(len(subject), len(area)+1+len(name))]
}

// update adds the records of v that the index lacks, and returns all entries.
func (x *searchIndex) update(ring *segmentRing, v segmentView) ([]searchEntry, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.end >= v.size {
		return x.entries, nil
	}

	v.offset, v.after = x.end, max(v.after, x.lastSeq)
	entries, lastSeq, latest := x.entries, x.lastSeq, map[[2]string]int{}
	err := ring.scan(v, func(rec ringRecord) bool {
		e, dataDecides := envelopeOf(rec.payload), false
		if category := kindCategory(string(e.kind), func() bool { dataDecides = true; return false }); category != "" && !dataDecides {
			latest[[2]string{string(e.subject), category}] = len(entries)
		}
		entries = append(entries, searchEntry{
			offset: rec.offset, size: uint16(rec.size), id: shortHash(e.id), owner: shortHash(subjectOwner(e.subject)),
			mayBeLatest: dataDecides, // the search parses such an event, and only if it is about the subject
		})
		lastSeq = rec.seq
		return true
	})
	if err != nil {
		return nil, err
	}
	for _, n := range latest {
		entries[n].mayBeLatest = true
	}
	x.entries, x.end, x.lastSeq = entries, v.size, lastSeq
	return entries, nil
}

func (x *searchIndex) reset() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.entries, x.end, x.lastSeq = nil, 0, 0
}

// errStaleIndex means that a record was damaged after it was indexed.
var errStaleIndex = errors.New("a record changed while it was read; check the disk")

// hashSet is a set of results of shortHash.
type hashSet [(math.MaxUint16 + 1) / 8]byte

func (s *hashSet) add(hash uint16)      { s[hash/8] |= 1 << (hash % 8) }
func (s *hashSet) has(hash uint16) bool { return s[hash/8]&(1<<(hash%8)) != 0 }

// ringSearch is one round of an Inquiry in a recorder. It goes from the newest record to the oldest, and so parses only the
// events that it returns.
type ringSearch struct {
	inquiry     *Inquiry
	recorder    *Recorder
	ids, owners hashSet
	anyOwner    bool // a subject of the inquiry is a whole area, such as "app/"
}

// Of searches a host's recorded events, and collects those that matter to this root-cause search.
func (i *Inquiry) Of(r *Recorder) error {
	s := ringSearch{inquiry: i, recorder: r}
	for id := range i.requestedIDs {
		s.ids.add(shortHash([]byte(id)))
	}
	for _, subject := range i.subjects {
		s.owners.add(shortHash(subjectOwner([]byte(subject))))
		s.anyOwner = s.anyOwner || strings.Index(subject, "/") == len(subject)-1
	}

	for _, v := range slices.Backward(r.ring.viewsFrom(0)) {
		err := s.searchSegment(v)
		if errors.Is(err, errStaleIndex) {
			v.search.reset()
			err = s.searchSegment(v)
		}
		if err != nil && !isEvictedSegmentError(err) {
			return fmt.Errorf("search events in %s: %w", v.path, err)
		}
		if len(i.subjects) == 0 && len(i.foundByID) == len(i.requestedIDs) {
			break
		}
	}
	return nil
}

func (s *ringSearch) searchSegment(v segmentView) error {
	entries, err := v.search.update(s.recorder.ring, v)
	if err != nil {
		return err
	}
	var candidates []searchEntry
	for n := len(entries) - 1; n >= 0; n-- {
		if e := &entries[n]; s.ids.has(e.id) || e.mayBeLatest && (s.anyOwner || s.owners.has(e.owner)) {
			candidates = append(candidates, *e)
		}
	}
	if len(candidates) == 0 {
		return nil
	}

	f, err := openNoAtime(v.path)
	if err != nil {
		return err
	}
	defer f.Close()
	v.before = maxSeq // another search may have indexed records that are newer than the view
	for _, e := range candidates {
		v.offset, v.size = e.offset, e.offset+int64(e.size)
		intact := false
		err := s.recorder.ring.scanFile(f, v, func(rec ringRecord) bool {
			intact = true
			s.collect(rec)
			return false
		})
		if err != nil {
			return err
		}
		if !intact {
			return errStaleIndex
		}
	}
	return nil
}

// collect gives a record's event to the inquiry, if the inquiry wants it and has no newer one in its place.
func (s *ringSearch) collect(rec ringRecord) {
	i, head := s.inquiry, envelopeOf(rec.payload)
	_, hasID := i.foundByID[string(head.id)]
	wantsID := !hasID && i.requestedIDs[string(head.id)]

	category := kindCategory(string(head.kind), func() bool {
		e, _ := events.Parse(rec.payload) // an invalid event is no operation
		return isAppOperationEvent(e)
	})
	key := [2]string{string(head.subject), category}
	_, hasLatest := i.latest[key]
	wantsLatest := !hasLatest && category != "" && i.isAbout(key[0])
	if !wantsID && !wantsLatest {
		return
	}

	e, ok := s.recorder.parseRecord(rec)
	if ok && wantsID {
		i.foundByID[e.ID] = e
	}
	if ok && wantsLatest {
		i.latest[key] = e
	}
}
