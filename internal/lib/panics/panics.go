// Package panics turns a panic into an error. The agent wraps code that processes stored or repeated input in it. Otherwise
// one bad input would crash the agent again after each restart, often on all hosts. This is the protection against crash
// loops (S14).
package panics

import (
	"errors"
	"fmt"
	"log/slog"
	"path"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
)

// Error describes a recovered panic. It omits the panic's value, which may quote a declaration, unless the value is a
// runtime.Error.
type Error struct {
	What  string // the runtime's message, or "panic"
	Where string // file and line at which the panic occurred
	stack string
}

func (e *Error) Error() string { return "a bug in ganglion (" + e.What + " at " + e.Where + ")" }

// Stack returns the calls that led to the panic in err, without their arguments.
func Stack(err error) string {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.stack
	}
	return ""
}

// Catch calls f and returns its panic as an *Error, or nil. f must release its locks by defer.
func Catch(f func()) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = newError(value)
		}
	}()
	f()
	return nil
}

// newError builds the Error for a recovered value, with the current stack. The deferred function that recovered must
// call it directly.
func newError(value any) *Error {
	e := &Error{What: "panic"}
	if runtimeErr, ok := value.(runtime.Error); ok {
		e.What = runtimeErr.Error()
	}

	var calls [32]uintptr
	frames := runtime.CallersFrames(calls[:runtime.Callers(3, calls[:])])
	var stack []string
	for more := true; more; {
		var f runtime.Frame
		f, more = frames.Next()
		where := fmt.Sprintf("%s/%s:%d", path.Base(path.Dir(f.File)), path.Base(f.File), f.Line)
		if e.Where == "" && !strings.HasPrefix(f.Function, "runtime.") && !strings.HasPrefix(f.Function, "internal/") {
			e.Where = where
		}
		stack = append(stack, path.Base(f.Function)+" "+where)
	}
	e.stack = strings.Join(stack, ", ")
	return e
}

// Guard catches the panics of an agent's components, and reports them. It is safe for concurrent use. A nil Guard catches
// panics without reporting them.
type Guard struct {
	Logger *slog.Logger
	// Note shows text among the host's status notes, under key. An empty text clears that key's note.
	Note func(key, text string)
	// Inject lets a test cause a panic. If set, it is called before each guarded function, with the name of the guarded
	// component and the function's input.
	Inject func(part string, input any)

	mu    sync.Mutex
	noted map[string]string // the current status note of each component, by its name
}

// Do runs f on behalf of the named component. If f panics, Do reports the panic and returns it as an error. The input is the
// data that f processes; only the Inject test hook uses it.
func (g *Guard) Do(component string, input any, f func()) error {
	err := Catch(func() {
		if g != nil && g.Inject != nil {
			g.Inject(component, input)
		}
		f()
	})
	g.ReportResult(component, err)
	return err
}

// ReportResult records the result of Catch for the named component. A new panic is logged, and stays in the host's status notes
// until ReportResult is called with nil for that component.
func (g *Guard) ReportResult(component string, err error) {
	if g == nil {
		return
	}
	note := ""
	if err != nil {
		note = component + ": " + err.Error() + "; undo the last change, and report it with ganglion debug"
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.noted[component] == note {
		return
	}
	if g.noted == nil {
		g.noted = map[string]string{}
	}
	if g.noted[component] = note; err != nil {
		g.Logger.Error("a part of the agent has panicked; the others go on", "part", component, "error", err, "stack", Stack(err))
	}
	g.Note("panic in "+component, note)
}

// Work that has panicked is retried after a pause, which doubles from FirstRetry up to LastRetry.
const (
	FirstRetry = time.Second
	LastRetry  = time.Minute
)

// NextRetry returns the retry pause that follows a pause of d.
func NextRetry(d time.Duration) time.Duration { return doubling.Next(d, FirstRetry, LastRetry) }
