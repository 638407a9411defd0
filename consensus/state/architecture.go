package state

import (
	"path"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// PackagedProgram names the file in a package that an app runs.
type PackagedProgram struct {
	Artifact, Digest string // as in intent.Run
	Path             string
}

// PackagedProgramOf returns the program of an app, and false if that is not a file of its package.
func PackagedProgramOf(run intent.Run) (PackagedProgram, bool) {
	if run.Artifact == "" || len(run.Command) == 0 || path.IsAbs(run.Command[0]) || !strings.Contains(run.Command[0], "/") {
		return PackagedProgram{}, false
	}
	return PackagedProgram{Artifact: run.Artifact, Digest: run.Digest, Path: run.Command[0]}, true
}

// Run returns an intent.Run that refers to the program.
func (p PackagedProgram) Run() intent.Run {
	return intent.Run{Artifact: p.Artifact, Digest: p.Digest, Command: []string{p.Path}}
}

// ProgramObs is the leader's knowledge of the hosts that can run a packaged program.
type ProgramObs struct {
	// Arch is the architecture of the hosts that can run it. It is empty if all can, as for a script.
	Arch string
	// Unread is set while the leader reads the package. Arch is then that of a host that has a stable copy, and an empty
	// one admits no host.
	Unread bool
}

// Admits reports whether a host may get the program. A host of an unknown architecture may get all.
func (p ProgramObs) Admits(h *HostObs) bool {
	return h.Arch == "" || h.Emulates || h.Arch == p.Arch || p.Arch == "" && !p.Unread
}
