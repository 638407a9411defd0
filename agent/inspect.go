package agent

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/accounts"
	"github.com/ganglion-mesh/ganglion/internal/lib/dirscan"
	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/network/link"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// userLookupTime is the time for all users of one inspection. The leader waits two seconds for the answer.
const userLookupTime = time.Second

// inspect answers the leader's question whether this host can run some programs, has files in some directories, and has
// WireGuard.
func (m *meshMember) inspect(req peerapi.InspectRequest) (answer peerapi.Inspection) {
	switch seams := m.cfg.seams(); {
	case seams.Inspect != nil:
		return seams.Inspect(req)
	case seams.Driver != nil: // its programs are not those of this machine
		return answer
	}

	answer.LacksWireGuard = req.WireGuard && !link.HasWireGuard()
	ctx, cancel := context.WithTimeout(context.Background(), userLookupTime)
	defer cancel()
	for _, needs := range req.Needs {
		answer.Lacks = append(answer.Lacks, findLack(ctx, needs))
	}
	for _, dir := range req.Dirs {
		answer.HasFiles = append(answer.HasFiles, !pathtree.Within(dir, m.cfg.DataDir) && dirscan.HasFiles(dir))
	}
	return answer
}

// findLack looks for the user and the program as the drivers do at a start. A user for whom the directory server has
// not answered in time is not lacking, as a host that does not answer counts as fit.
func findLack(ctx context.Context, needs state.Needs) state.Lack {
	if needs.User != "" {
		if _, err := accounts.Lookup(ctx, needs.User); errors.Is(err, accounts.ErrNotFound) {
			return state.LacksUser
		}
	}
	if needs.Program != "" {
		spec := workload.Spec{Env: map[string]string{"PATH": needs.Path}}
		if _, err := program.FindExecutable(spec, needs.Program, "/"); err != nil {
			return state.LacksProgram
		}
	}
	if needs.Dir != "" {
		if _, err := os.Stat(program.ResolveUnicodePath(needs.Dir)); os.IsNotExist(err) {
			return state.LacksDir
		}
	}
	return ""
}
