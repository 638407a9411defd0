package cli

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

const (
	// progressLogInterval is the time until the first line about a wait, and the least time between two lines.
	progressLogInterval = 10 * time.Second
	// progressLogEarly is the time until the line of printEarly.
	progressLogEarly = 2 * time.Second
	// progressLogRepeat is the time after which a progress message is printed again, although it has not changed.
	progressLogRepeat = time.Minute
)

// progressLog says what a command waits for, if its standard error is a pipe or a file. A short wait prints nothing.
type progressLog struct {
	mu    *sync.Mutex // guards out and the fields below
	out   io.Writer
	begun time.Time // when the command began

	text      string      // the present message; empty if the command does not wait
	timer     *time.Timer // runs while there is a message
	wasEarly  bool        // printEarly has been called in this wait
	printed   string
	printedAt time.Time
}

// set replaces the message, and "" ends the wait. The caller holds mu.
func (l *progressLog) set(text string) {
	l.text, _, _ = strings.Cut(text, "\n")
	switch {
	case text == "" && l.timer != nil:
		l.timer.Stop()
		l.timer, l.wasEarly = nil, false
	case text != "" && l.timer == nil:
		l.timer = time.AfterFunc(progressLogInterval, l.print)
	}
}

// printEarly brings the next line forward, once in each wait. It serves a wait that would otherwise end without a word.
func (l *progressLog) printEarly() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.timer != nil && !l.wasEarly {
		l.wasEarly = true
		l.timer.Reset(progressLogEarly)
	}
}

func (l *progressLog) print() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.timer == nil { // the wait has ended meanwhile
		return
	}
	if l.text != l.printed || time.Since(l.printedAt) >= progressLogRepeat {
		fmt.Fprintf(l.out, "[%s] %s\n", time.Since(l.begun).Round(time.Second), textfile.Escaped(l.text))
		l.printed, l.printedAt = l.text, time.Now()
	}
	l.timer.Reset(progressLogInterval)
}
