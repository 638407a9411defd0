// Package panics turns a panic into an error. The agent uses it where it works on stored or
// repeated input: a crash there would come again after each restart, often on all hosts (S14).
package panics

import (
	"fmt"
	"log/slog"
	"path"
	"runtime"
	"strings"
	"sync"
)

// Error is a panic. It omits the panic's value, which may quote a declaration, unless the
// runtime made it.
type Error struct {
	What  string // the runtime's message, or "panic"
	Where string // file and line
	Stack string // the calls, without their arguments
}

func (e *Error) Error() string { return "a bug in ganglion (" + e.What + " at " + e.Where + ")" }

// Catch calls f and returns its panic as an *Error, or nil. f must release its locks by defer.
func Catch(f func()) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = describe(value)
		}
	}()
	f()
	return nil
}

// describe is called by the function that has recovered value.
func describe(value any) *Error {
	e := &Error{What: "panic"}
	if own, ok := value.(runtime.Error); ok {
		e.What = own.Error()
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
	e.Stack = strings.Join(stack, ", ")
	return e
}

// Guard catches the panics of an agent's parts, and reports them. It is safe for concurrent use.
// A nil Guard only catches.
type Guard struct {
	Logger *slog.Logger
	// Note shows a text among the notes of the host; an empty one clears that of the key. Optional.
	Note func(key, text string)
	// Inject is called before the work of a part, with its input. Tests panic in it. Optional.
	Inject func(part string, input any)

	mu     sync.Mutex
	broken map[string]string // where the last call panicked, by part
}

// Do is like Catch, for one piece of work of a part on an input. A panic is logged once for each
// place, and noted until a later call for that part returns.
func (g *Guard) Do(part string, input any, f func()) error {
	if g == nil {
		return Catch(f)
	}
	err := Catch(func() {
		if g.Inject != nil {
			g.Inject(part, input)
		}
		f()
	})
	bug, _ := err.(*Error) //nolint:errorlint // Catch wraps nothing
	g.report(part, bug)
	return err
}

func (g *Guard) report(part string, bug *Error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	where, note := "", ""
	if bug != nil {
		where, note = bug.Where, part+": "+bug.Error()+"; undo the last change, and report it with ganglion debug"
	}
	if g.broken[part] == where {
		return
	}
	if bug == nil {
		delete(g.broken, part)
	} else {
		if g.broken == nil {
			g.broken = map[string]string{}
		}
		g.broken[part] = where
		g.Logger.Error("a part of the agent has panicked; the others go on", "part", part, "error", bug, "stack", bug.Stack)
	}
	if g.Note != nil {
		g.Note("panic in "+part, note)
	}
}
