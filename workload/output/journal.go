package output

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/journal"

	"github.com/ganglion-mesh/ganglion/workload"
)

// unitLink is a symbolic link in a copy's directory to the file of its systemd unit. The collector
// sends the output of a copy that has one to the journal too.
const unitLink = ".unit"

// The limits of the journal's share. The first three are journald's defaults for a service.
const (
	journalLineBytes = 48 << 10
	journalBurst     = 10_000 // lines of a stream in journalWindow
	journalWindow    = 30 * time.Second
	journalLineWait  = time.Second // for the end of a line
	journalQueued    = 8 << 20     // bytes that wait for journald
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

// journalLines cuts one stream into messages, at most journalBurst in each journalWindow. It is pure.
type journalLines struct {
	rest    []byte    // a line without its end
	since   time.Time // of rest
	window  time.Time // when the present window ends
	sent    int       // in this window
	skipped int
}

// take returns the messages that data completes.
func (j *journalLines) take(data []byte, now time.Time) (messages []string) {
	messages = j.nextWindow(now)
	for len(data) > 0 {
		if len(j.rest) == 0 {
			j.since = now
		}
		room := min(len(data), journalLineBytes-len(j.rest))
		part, _, ends := bytes.Cut(data[:room], []byte("\n"))
		j.rest, data = append(j.rest, part...), data[len(part):]
		if ends {
			data = data[1:]
		}
		if ends || len(j.rest) == journalLineBytes {
			messages = j.finish(messages)
		}
	}
	if len(j.rest) == 0 {
		j.rest = nil // an idle stream keeps no buffer
	}
	return messages
}

// finish appends the present line to messages. Like journald, it drops blank lines.
func (j *journalLines) finish(messages []string) []string {
	line := bytes.TrimRight(j.rest, " \t\r")
	j.rest = j.rest[:0]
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

// nextWindow begins a window if the last has ended, and returns the note on its skipped lines.
func (j *journalLines) nextWindow(now time.Time) (messages []string) {
	if now.Before(j.window) {
		return nil
	}
	if j.skipped > 0 {
		messages = []string{fmt.Sprintf("ganglion: %d lines are left out of the journal; ganglion logs prints them", j.skipped)}
	}
	j.window, j.sent, j.skipped = now.Add(journalWindow), 0, 0
	return messages
}

// due returns when expire has something to send; zero: never.
func (j *journalLines) due() time.Time {
	switch {
	case len(j.rest) > 0:
		return j.since.Add(journalLineWait)
	case j.skipped > 0:
		return j.window
	}
	return time.Time{}
}

// expire returns the unfinished line, and the note on skipped lines if their window has ended.
func (j *journalLines) expire(now time.Time) []string {
	messages := j.finish(j.nextWindow(now))
	j.rest = nil
	return messages
}

// journalBatch is some messages of one stream.
type journalBatch struct {
	id           workload.CopyID
	stream, unit string
	messages     []string
}

func (b journalBatch) bytes() (n int) {
	for _, m := range b.messages {
		n += len(m) + 64 // with the memory around it
	}
	return n
}

// send writes the batch to journald. With OBJECT_SYSTEMD_UNIT from root, journalctl -u and
// systemctl status show it with the copy's unit.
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
	mu      sync.Mutex
	batches []journalBatch
	bytes   int
	idle    chan struct{} // closed when the goroutine ends; nil: none runs
}

// add queues a batch, and reports whether there was room.
func (q *journalQueue) add(b journalBatch) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.bytes > journalQueued {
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
		b.send()
		q.mu.Lock()
		q.bytes -= b.bytes()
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
