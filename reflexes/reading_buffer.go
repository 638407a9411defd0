package reflexes

// ReadingBuffer buffers readings between two steps of the engine, in bounded memory. For an ordinary variable it keeps only
// the newest value. For an event counter it keeps each increment up to a limit. Further increments are merged into the last
// one, so that the total stays right.
//
// It is not safe for concurrent use.
type ReadingBuffer struct {
	readings     []Reading
	spare        []Reading
	latest       map[readingBufferKey]int // position of each variable's newest reading in the buffer
	eventCounts  map[readingBufferKey]int // how many events, such as exits, are buffered for each counter
	lastEventEnd int                      // position in the buffer just after the latest event, such as an exit
	// Folded is how many counter increments were merged into others so far because the buffer was full. They are still
	// counted, but conditions are not evaluated for each of them.
	Folded uint64
}

type readingBufferKey struct {
	id     VarID
	target Target
}

// maxBufferedEvents is how many increments of one counter are buffered individually.
const maxBufferedEvents = 64

// NewReadingBuffer returns an empty inbox.
func NewReadingBuffer() *ReadingBuffer {
	return &ReadingBuffer{latest: map[readingBufferKey]int{}, eventCounts: map[readingBufferKey]int{}}
}

// Put adds readings. All readings of one event must be passed in the same call, such as an exit code together with
// the new exit count.
func (b *ReadingBuffer) Put(readings ...Reading) {
	for _, f := range readings {
		v := f.Var.Info()
		k := readingBufferKey{f.Var, f.Target}
		if v.Edge || v.With != 0 {
			b.putEventReading(k, f, v)
			continue
		}
		// Overwrite the variable's buffered value, unless an event such as an exit arrived after it. Rules must evaluate
		// that event with the value that held at the time. An older value never replaces a newer one.
		if i, buffered := b.latest[k]; buffered && i >= b.lastEventEnd {
			if b.readings[i].At <= f.At {
				b.readings[i] = f
			}
			continue
		}
		b.latest[k] = len(b.readings)
		b.readings = append(b.readings, f)
	}
}

// putEventReading buffers a reading that is part of an event, such as an exit count or an exit code. If too many events of
// that kind are buffered already, the reading overwrites the previous one of the same variable.
func (b *ReadingBuffer) putEventReading(k readingBufferKey, reading Reading, v *Var) {
	counter := k
	if v.With != 0 {
		counter.id = v.With
	}

	if b.eventCounts[counter] < maxBufferedEvents {
		b.readings = append(b.readings, reading)
		b.lastEventEnd = len(b.readings)
		if v.Edge {
			b.eventCounts[counter]++
		}
		return
	}

	if v.Edge {
		b.Folded++
	}
	for i := len(b.readings) - 1; i >= 0; i-- {
		if b.readings[i].Var == reading.Var && b.readings[i].Target == reading.Target {
			b.readings[i] = reading
			return
		}
	}
	b.readings = append(b.readings, reading)
}

// Len returns the number of buffered readings.
func (b *ReadingBuffer) Len() int { return len(b.readings) }

// Take returns the buffered readings in order of arrival, and empties the buffer. The slice is valid until the next
// Take.
func (b *ReadingBuffer) Take() []Reading {
	out := b.readings
	b.readings, b.spare = b.spare[:0], out
	b.lastEventEnd = 0
	clear(b.latest)
	clear(b.eventCounts)
	return out
}
