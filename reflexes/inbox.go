package reflexes

// Inbox buffers sensor readings between two steps of the engine, in bounded memory. For an ordinary variable it keeps only
// the newest value. For an event counter it keeps each increment up to a limit. Further increments are merged into the last
// one, so that the total stays right.
//
// It is not safe for concurrent use.
type Inbox struct {
	facts       []Fact
	spare       []Fact
	latest      map[inboxKey]int // position of each variable's newest reading in the buffer
	edges       map[inboxKey]int // how many events, such as exits, are buffered for each counter
	lastEdgeEnd int              // position in the buffer just after the latest event, such as an exit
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

// Put adds sensor readings. All readings of one event must be passed in the same call, such as an exit code together with
// the new exit count.
func (b *Inbox) Put(facts ...Fact) {
	for _, f := range facts {
		v := f.Var.Info()
		k := inboxKey{f.Var, f.Target}
		if v.Edge || v.With != 0 {
			b.putCounterFact(k, f, v)
			continue
		}
		// Overwrite the variable's buffered value, unless an event such as an exit arrived after it. Rules must evaluate
		// that event with the value that held at the time. An older value never replaces a newer one.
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

// putCounterFact buffers a reading that is part of an event, such as an exit count or an exit code. If too many events of
// that kind are buffered already, the reading overwrites the previous one of the same variable.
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

// Len returns the number of buffered readings.
func (b *Inbox) Len() int { return len(b.facts) }

// Take returns the buffered sensor readings in order of arrival, and empties the buffer. The slice is valid until the next
// Take.
func (b *Inbox) Take() []Fact {
	out := b.facts
	b.facts, b.spare = b.spare[:0], out
	b.lastEdgeEnd = 0
	clear(b.latest)
	clear(b.edges)
	return out
}
