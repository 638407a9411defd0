package output

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/journal"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// unitLink is the name of a symlink in a copy's output directory that points to the copy's systemd unit file. If it exists,
// the collector also sends the copy's output to the journal.
const unitLink = ".unit"

// Limits on the output that is forwarded to the systemd journal. The first three are journald's defaults for a service.
const (
	journalLineBytes     = 48 << 10
	journalBurst         = 10_000 // most lines that one stream may send in each journalWindow
	journalWindow        = 30 * time.Second
	journalLineWait      = time.Second // how long to wait for the end of an unfinished line
	maxJournalQueueBytes = 8 << 20     // bytes that wait for journald
)

// SetUnit names the file of the transient unit that runs a copy. The collector sends the copy's
// output to the journal too, and reads its pipes for as long as that file exists.
func (s *Store) SetUnit(id workload.CopyID, unitFile string) error {
	link := filepath.Join(dirOf(id), unitLink)
	_ = s.root.Remove(link + ".tmp") // left by a crash
	if err := s.root.Symlink(unitFile, link+".tmp"); err != nil {
		return err
	}
	return s.root.Rename(link+".tmp", link)
}

// journalLines splits one output stream into journal messages, at most journalBurst in each journalWindow. It does no I/O.
type journalLines struct {
	partial   []byte    // the unfinished last line
	since     time.Time // when the unfinished line began
	windowEnd time.Time // when the current rate-limit window ends
	sent      int       // lines sent in the current rate-limit window
	skipped   int
}

// feed adds data to the stream, and returns the messages that are now complete.
func (j *journalLines) feed(data []byte, now time.Time) (messages []string) {
	messages = j.nextWindow(now)
	for len(data) > 0 {
		if len(j.partial) == 0 {
			j.since = now
		}
		size := min(len(data), journalLineBytes-len(j.partial))
		part, _, ends := bytes.Cut(data[:size], []byte("\n"))
		j.partial, data = append(j.partial, part...), data[len(part):]
		if ends {
			data = data[1:]
		}
		if ends || len(j.partial) == journalLineBytes {
			messages = j.finishLine(messages)
		}
	}
	if len(j.partial) == 0 {
		j.partial = nil // an idle stream keeps no buffer
	}
	return messages
}

// finishLine appends the present line to messages. Like journald, it drops blank lines.
func (j *journalLines) finishLine(messages []string) []string {
	line := bytes.TrimRight(j.partial, " \t\r")
	j.partial = j.partial[:0]
	switch {
	case len(line) == 0:
	case j.sent < journalBurst:
		j.sent++
		return append(messages, string(line))
	default:
		j.skipped++
	}
	return messages
}

// nextWindow begins a new rate-limit window if the last has ended, and returns a message about the lines that were
// skipped in it.
func (j *journalLines) nextWindow(now time.Time) (messages []string) {
	if now.Before(j.windowEnd) {
		return nil
	}
	if j.skipped > 0 {
		messages = []string{fmt.Sprintf("ganglion: %d lines are left out of the journal; ganglion logs prints them", j.skipped)}
	}
	j.windowEnd, j.sent, j.skipped = now.Add(journalWindow), 0, 0
	return messages
}

// due returns the time at which expire will have a message to send, or the zero time if nothing is pending.
func (j *journalLines) due() time.Time {
	switch {
	case len(j.partial) > 0:
		return j.since.Add(journalLineWait)
	case j.skipped > 0:
		return j.windowEnd
	}
	return time.Time{}
}

// expire returns the pending journal messages: the unfinished last line and, if the rate-limit window has ended, a notice of
// how many lines were skipped.
func (j *journalLines) expire(now time.Time) []string {
	messages := j.finishLine(j.nextWindow(now))
	j.partial = nil
	return messages
}

// journalBatch is a list of journal messages from one stream of a copy.
type journalBatch struct {
	id           workload.CopyID
	stream, unit string
	messages     []string
}

func (b journalBatch) bytes() (n int) {
	for _, m := range b.messages {
		n += len(m) + 64 // 64 estimates the overhead of a string in memory
	}
	return n
}

// send writes the batch to journald. If the sender is root, the field OBJECT_SYSTEMD_UNIT makes journalctl -u and systemctl
// status show the messages under the copy's unit.
func (b journalBatch) send() {
	fields := map[string]string{
		"SYSLOG_IDENTIFIER": b.id.App, "OBJECT_SYSTEMD_UNIT": b.unit,
		"GANGLION_APP": b.id.App, "GANGLION_COPY": strconv.Itoa(b.id.N), "GANGLION_STREAM": b.stream,
	}
	for _, m := range b.messages {
		if journal.Send(m, journal.PriInfo, fields) != nil {
			return // journald does not run; the files have the output
		}
	}
}

// journalQueue sends batches on a goroutine of its own, so that a slow journald holds up no copy.
type journalQueue struct {
	masks journalMasks

	mu      sync.Mutex
	batches []journalBatch
	bytes   int
	idle    chan struct{} // closed when the sending goroutine ends; nil if it is not running
}

// add queues a batch. It drops the batch and returns false if the queue is full.
func (q *journalQueue) add(b journalBatch) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.bytes > maxJournalQueueBytes {
		return false
	}
	q.batches, q.bytes = append(q.batches, b), q.bytes+b.bytes()
	if q.idle == nil {
		q.idle = make(chan struct{})
		go q.run()
	}
	return true
}

func (q *journalQueue) run() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.batches) > 0 {
		b := q.batches[0]
		q.batches = q.batches[1:]
		q.mu.Unlock()
		size := b.bytes()
		q.masks.redact(b).send()
		q.mu.Lock()
		q.bytes -= size
	}
	close(q.idle)
	q.batches, q.idle = nil, nil
}

// wait returns when the queue is empty, or after a second.
func (q *journalQueue) wait() {
	q.mu.Lock()
	idle := q.idle
	q.mu.Unlock()
	if idle == nil {
		return
	}
	select {
	case <-idle:
	case <-time.After(time.Second):
	}
}
