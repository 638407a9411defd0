package freeze

import (
	"bytes"
	"cmp"
	"maps"
	"math"
	"slices"
	"time"
)

// maxFreezesPerHost limits how many freeze commands are kept from any one host. One is normally enough, because a host's new
// command includes its previous one. The margin is for a host that has lost its state and so issues unrelated commands.
const maxFreezesPerHost = 4

// recordSet holds the freeze commands that are still in effect, and the latest thaw command. It is an immutable CRDT: adding
// records in any order, or repeatedly, gives the same result.
type recordSet struct {
	thaw    *SignedRecord
	freezes []*SignedRecord // sorted by SignedRecord.compare, the greatest first
}

// with returns s plus r, and reports whether that changed the set.
func (s recordSet) with(r *SignedRecord) (recordSet, bool) {
	next := recordSet{thaw: s.thaw, freezes: slices.Clone(s.freezes)}
	if r.Record.Thaw {
		if s.thaw != nil && s.thaw.Record.Epoch >= r.Record.Epoch {
			return s, false
		}
		next.thaw = r
	} else {
		next.freezes = append(next.freezes, r)
	}
	next.dropObsoleteFreezes()
	same := next.thaw == s.thaw && slices.Equal(next.freezes, s.freezes)
	if same {
		return s, false
	}
	return next, true
}

// dropObsoleteFreezes removes freeze commands that have been lifted, or that add nothing to a broader one.
func (s *recordSet) dropObsoleteFreezes() {
	slices.SortFunc(s.freezes, func(a, b *SignedRecord) int { return b.compare(a) })
	s.freezes = slices.CompactFunc(s.freezes, func(a, b *SignedRecord) bool { return a.compare(b) == 0 })
	var kept []*SignedRecord
	countByHost := map[string]int{}
	for _, r := range s.freezes { // newer and broader commands come first, so one pass finds the redundant ones
		switch {
		case s.thaw != nil && r.Record.Epoch < s.thaw.Record.Epoch:
		case slices.ContainsFunc(kept, func(k *SignedRecord) bool { return k.Record.supersedes(r.Record) }):
		case countByHost[r.Record.By] == maxFreezesPerHost:
		default:
			countByHost[r.Record.By]++
			kept = append(kept, r)
		}
	}
	s.freezes = kept
}

// compare orders freeze commands by sequence number, then by strictness, scope and expiry. If one command makes another
// redundant, it is the greater of the two.
func (s *SignedRecord) compare(o *SignedRecord) int {
	a, b := s.Record, o.Record
	wide := func(r Record) int {
		if len(r.Apps) == 0 {
			return 1 << 20
		}
		return len(r.Apps)
	}
	return cmp.Or(
		cmp.Compare(a.Epoch, b.Epoch), cmp.Compare(boolToInt(a.Hard), boolToInt(b.Hard)), cmp.Compare(wide(a), wide(b)), cmp.Compare(a.endTime(), b.endTime()),
		slices.Compare(a.Apps, b.Apps), cmp.Compare(a.By, b.By), bytes.Compare(s.body, o.body),
	)
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// endTime returns Until, or the latest possible time for a freeze without an end.
func (r Record) endTime() int64 { return cmp.Or(r.Until, math.MaxInt64) }

// supersedes reports whether r makes o redundant.
func (r Record) supersedes(o Record) bool {
	if r.Epoch < o.Epoch || o.Hard && !r.Hard || r.endTime() < o.endTime() {
		return false
	}
	return len(r.Apps) == 0 || len(o.Apps) > 0 && !slices.ContainsFunc(o.Apps, func(a string) bool { return !slices.Contains(r.Apps, a) })
}

// epoch returns the highest known epoch.
func (s recordSet) epoch() uint64 {
	var top uint64
	for _, r := range s.all() {
		top = max(top, r.Record.Epoch)
	}
	return top
}

func (s recordSet) all() []*SignedRecord {
	if s.thaw == nil {
		return s.freezes
	}
	return append([]*SignedRecord{s.thaw}, s.freezes...)
}

// nextFreeze builds the command that pauses automatic actions for the given apps, or for the whole mesh if the list is
// empty. It merges in all active freezes, so the new command can replace them.
func (s recordSet) nextFreeze(apps []string, hard bool, until int64) Record {
	r := Record{Epoch: s.epoch() + 1, Hard: hard, Apps: slices.Clone(apps), Until: until}
	all := len(apps) == 0
	for _, f := range s.freezes {
		r.Hard = r.Hard || f.Record.Hard
		if f.Record.endTime() > r.endTime() {
			r.Until = f.Record.Until
		}
		all = all || len(f.Record.Apps) == 0
		r.Apps = append(r.Apps, f.Record.Apps...)
	}
	if slices.Sort(r.Apps); all {
		r.Apps = nil
	}
	r.Apps = slices.Compact(r.Apps)
	return r
}

// State is the state of the freeze at one moment. It is immutable.
type State struct {
	Epoch          uint64          // the highest epoch of the current freezes; 0 if nothing is frozen
	Thawed         uint64          // epoch of the last thaw
	By             string          // the host of the last freeze or thaw
	User           string          // who requested the last freeze or thaw, if known
	Until          time.Time       // when the last of the current freezes ends; zero if any has no time limit
	meshFrozen     bool            // automatic actions are paused for the whole mesh
	restartsFrozen bool            // automatic restarts of crashed copies are paused for the whole mesh too
	apps           map[string]bool // apps whose automatic actions are paused; true if that includes restarts after a crash
}

func (s recordSet) view() *State {
	v := &State{apps: map[string]bool{}}
	if s.thaw != nil {
		v.Thawed, v.By, v.User = s.thaw.Record.Epoch, s.thaw.Record.By, s.thaw.Record.User
	}
	var end int64
	for i := len(s.freezes) - 1; i >= 0; i-- {
		r := s.freezes[i].Record
		end = max(end, r.endTime())
		v.Epoch, v.By, v.User = r.Epoch, r.By, r.User // epochs rise during the loop, so the newest freeze wins
		if len(r.Apps) == 0 {
			v.meshFrozen, v.restartsFrozen = true, v.restartsFrozen || r.Hard
		}
		for _, a := range r.Apps {
			v.apps[a] = v.apps[a] || r.Hard
		}
	}
	if end > 0 && end < math.MaxInt64 {
		v.Until = time.Unix(end, 0)
	}
	return v
}

// Frozen reports whether anything is frozen.
func (s *State) Frozen() bool { return s.meshFrozen || len(s.apps) > 0 }

// IsWholeMeshFrozen reports whether everything is frozen.
func (s *State) IsWholeMeshFrozen() bool { return s.meshFrozen }

// AreAnyRestartsFrozen reports whether automatic restarts after a crash are disabled for at least one app.
func (s *State) AreAnyRestartsFrozen() bool {
	for _, hard := range s.apps {
		if hard {
			return true
		}
	}
	return s.restartsFrozen
}

// Apps returns the frozen apps, sorted. It returns none if everything is frozen.
func (s *State) Apps() []string {
	if s.meshFrozen {
		return nil
	}
	return slices.Sorted(maps.Keys(s.apps))
}

// IsAppFrozen reports whether automatic actions are paused for an app. The second result is true if even restarts after a crash
// are disabled.
func (s *State) IsAppFrozen(app string) (frozen, restartsFrozen bool) {
	h, named := s.apps[app]
	return s.meshFrozen || named, s.restartsFrozen || h
}
