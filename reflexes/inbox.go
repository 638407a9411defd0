package reflexes

// Inbox buffers facts between two steps of the engine, in bounded memory. For an ordinary variable it keeps only the newest
// value. For an event counter it keeps each increment (edge) up to a limit, and merges further ones into the last, so that
// the total stays right.
//
// It is not safe for concurrent use.
type Inbox struct {
	facts       []Fact
	spare       []Fact
	latest      map[inboxKey]int // the index in facts of each variable's newest fact
	edges       map[inboxKey]int // number of buffered increments of each event counter
	lastEdgeEnd int              // index in facts just past the latest fact that belongs to a counted event
	// Folded is how many counter increments were merged into others so far because the buffer was full. They are still
	// counted, but conditions are not evaluated for each of them.
	Folded uint64
}

type inboxKey struct {
	id VarID
	t  Target
}

// maxEdges is how many increments of one counter are buffered individually.
const maxEdges = 64

// NewInbox returns an empty inbox.
func NewInbox() *Inbox {
	return &Inbox{latest: map[inboxKey]int{}, edges: map[inboxKey]int{}}
}

// Put adds facts. A counter's increment and the facts that describe it must be passed in the same call.
func (b *Inbox) Put(facts ...Fact) {
	for _, f := range facts {
		v := f.Var.Info()
		k := inboxKey{f.Var, f.Target}
		if v.Edge || v.With != 0 {
			b.putCounterFact(k, f, v)
			continue
		}
		// Overwrite the variable's buffered value, unless a counted event follows it: that event must be evaluated with the
		// old value. An older value never replaces a newer one.
		if i, waits := b.latest[k]; waits && i >= b.lastEdgeEnd {
			if b.facts[i].At <= f.At {
				b.facts[i] = f
			}
			continue
		}
		b.latest[k] = len(b.facts)
		b.facts = append(b.facts, f)
	}
}

// putCounterFact appends f, which is a counter's value or a detail of its last event. If maxEdges events of that counter are
// already buffered, f replaces the last fact of its variable instead.
func (b *Inbox) putCounterFact(k inboxKey, f Fact, v *Var) {
	counter := k
	if v.With != 0 {
		counter.id = v.With
	}

	if b.edges[counter] < maxEdges {
		b.facts = append(b.facts, f)
		b.lastEdgeEnd = len(b.facts)
		if v.Edge {
			b.edges[counter]++
		}
		return
	}

	if v.Edge {
		b.Folded++
	}
	for i := len(b.facts) - 1; i >= 0; i-- {
		if b.facts[i].Var == f.Var && b.facts[i].Target == f.Target {
			b.facts[i] = f
			return
		}
	}
	b.facts = append(b.facts, f)
}

// Len returns the number of buffered facts.
func (b *Inbox) Len() int { return len(b.facts) }

// Take returns the buffered facts in order of arrival, and empties the inbox. The slice
// is valid until the next Take.
func (b *Inbox) Take() []Fact {
	out := b.facts
	b.facts, b.spare = b.spare[:0], out
	b.lastEdgeEnd = 0
	clear(b.latest)
	clear(b.edges)
	return out
}
