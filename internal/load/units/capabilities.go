package units

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// convertAmbientCapabilities names the capabilities that the copy does not get.
func (s *service) convertAmbientCapabilities(st setting) {
	if s.isRoot() {
		return
	}
	names, inverted := strings.CutPrefix(st.value, "~")
	var wanted program.Capabilities
	for name := range strings.FieldsSeq(names) {
		if number, ok := syntax.CapabilityNumber(strings.Trim(name, `"'`)); ok {
			wanted |= 1 << number
		}
	}

	var advice []string
	if inverted || wanted == 0 {
		advice = append(advice, "the copy gets none of these capabilities; if the program needs one, keep it as a unit")
	} else if others := wanted &^ program.BindService; others != 0 {
		advice = append(advice, "the copy does not get "+others.String()+"; if the program needs that, keep it as a unit")
	}
	if !inverted && wanted&program.BindService != 0 {
		advice = append(advice, "the copy binds low ports only if it declares one: port \"http\" { static = 80 }")
	}
	s.note(st, strings.Join(advice, "; "))
}

// noteFileCapabilities notes each program that would not start as it did. A copy with a user of the host gains the file
// capabilities of the first word of run.command and of run.before.
func (s *service) noteFileCapabilities(settings []setting) {
	if s.isRoot() || s.machine.FileCapabilities == nil {
		return
	}
	run := s.app.Run
	direct := slices.Concat(run.Command[:min(len(run.Command), 1)], run.Before[:min(len(run.Before), 1)])
	for _, st := range settings {
		if !slices.Contains([]string{"ExecCondition", "ExecStartPre", "ExecStart"}, st.key) {
			continue
		}
		for _, line := range splitCommands(st.value) {
			words, err := splitWords(line, true)
			if err != nil || len(words) == 0 {
				continue // convertCommands has accepted the line, so the app does not run it
			}
			name, _ := s.expand(strings.TrimLeft(words[0], "-@:+!")) // as above
			switch file := s.machine.FileCapabilities(name); {
			case run.User == "" && file.Required && file.Permitted != 0:
				s.note(st, "the program "+file.DescribeRefusal())
			case run.User != "" && file.Permitted != 0 && !slices.Contains(direct, name):
				s.note(st, "the program has the file capability "+file.Permitted.String()+", which it cannot get from a shell; make it the first word of run.command or run.before")
			}
		}
	}
}
