package units

import (
	"cmp"
	"fmt"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// killCommand matches a command that only sends a signal to the main process.
var killCommand = lazyregexp.New(`^[-+!]*(?:(?:/usr)?/bin/)?kill\s+(?:(?:-s\s+|--signal[=\s]\s*|-)([A-Z0-9][\w+]*)\s+)?\$(?:MAINPID|\{MAINPID\})$`)

// signalOfCommand returns the signal that a command sends to the main process, or "" if the command does something else.
func signalOfCommand(line string) string {
	m := killCommand().FindStringSubmatch(line)
	if m == nil {
		return ""
	}
	name, _ := syntax.StopSignal(cmp.Or(m[1], "TERM"))
	return name
}

func (s *service) convertKillSignal(st setting) {
	if name, _ := syntax.StopSignal(st.value); name != "SIGTERM" {
		s.try(st, func(a *intent.App) { a.Stop.Signal = cmp.Or(name, st.value) })
	}
}

// convertStopCommand converts the first command that sends a signal. KillSignal= follows as soon as kill has returned.
func (s *service) convertStopCommand(st setting) {
	switch signal := signalOfCommand(st.value); {
	case s.isOneshot():
		s.note(st, "nothing runs after a job; to run this after each success, write it as ExecStartPost=, and convert again")
	case signal != "" && s.app.Stop.FirstSignal == "":
		s.try(st, func(a *intent.App) { a.Stop.FirstSignal = signal })
	default:
		s.note(st, "a stop is a signal; set stop.signal to the one that ends the program cleanly")
	}
}

func (s *service) convertKillMode(st setting) {
	switch {
	case st.value == "control-group":
	case st.value != "mixed" && st.value != "process":
		s.note(st, killAdvice)
	case s.isOneshot() && (len(s.app.Run.Before) > 0 || s.app.Run.Command[0] == shell):
		s.note(st, "all processes get stop.signal, because a shell may be the main process of the job")
	default:
		s.app.Stop.MainOnly = true
		if st.value == "process" {
			s.note(st, "only the main process gets stop.signal, but the others are killed when it has ended")
		}
	}
}

func (s *service) adviseOnReload(st setting) {
	if signal := signalOfCommand(st.value); signal != "" {
		s.note(st, fmt.Sprintf("there is no reload; on the copy's host, run kill -s %s with the pid that ganglion status %s shows, or let a reflex do signal(%[2]q, %q)",
			signal[len("SIG"):], s.app.Name, signal))
	} else {
		s.note(st, fmt.Sprintf("there is no reload; run this command by ganglion exec %s, where $MAINPID is not set, or run ganglion restart %[1]s", s.app.Name))
	}
}
