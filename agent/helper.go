package agent

import (
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/ganglion-mesh/ganglion/agent/internal/host/upgrade"
	"github.com/ganglion-mesh/ganglion/internal/ingress"
	"github.com/ganglion-mesh/ganglion/internal/lib/resident"
	"github.com/ganglion-mesh/ganglion/internal/network/forward"
	"github.com/ganglion-mesh/ganglion/internal/workload/container"
	"github.com/ganglion-mesh/ganglion/internal/workload/hook"
	"github.com/ganglion-mesh/ganglion/internal/workload/keeper"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
	"github.com/ganglion-mesh/ganglion/internal/workload/pauses"
)

// runsHelpers is set once RunHelper has returned. It is global because it describes the program, not one agent.
var runsHelpers atomic.Bool

// RunHelper runs this process as a helper process and exits, if an agent has started it as one.
// Otherwise it returns at once. Call it first in main, or in TestMain.
//
// An agent starts its own program again for the work that must go on while the agent is stopped, or outside its sandbox.
// RunHelper therefore takes these command lines:
//
//	PROGRAM keeper          ends a singleton's copy when its lease ends
//	PROGRAM enter FILE      starts the copy of an image in a systemd unit
//	PROGRAM pause-guard     pauses a copy for a mirror, and resumes it in time
//	PROGRAM hook-runner     runs the commands of reflexes and senses in a systemd unit
//	PROGRAM forwarder DIR   provides service addresses where the kernel does not
//	PROGRAM ingress DIR     serves the routes
//	PROGRAM collector DIR   collects the output of copies
//	PROGRAM upgrade-guard DIR   installs another release of the package ganglion
//
// If the program never calls RunHelper, the agent does not re-execute it. Work that needs keeper, enter, pause-guard,
// forwarder or ingress then fails with an error that mentions RunHelper. Commands of reflexes and senses run as children of
// the agent. For the collector, see Config.Collector.
func RunHelper() {
	var err error
	switch args := os.Args; {
	case len(args) == 2 && args[1] == keeper.Command:
		err = keeper.Run()
	case len(args) == 2 && args[1] == pauses.Command:
		err = pauses.RunPauseHelper()
	case len(args) == 2 && args[1] == hook.HelperCommand:
		resident.UnmapProgram()
		err = hook.RunHelper(os.Stdin)
	case len(args) == 3 && args[1] == container.Command:
		os.Exit(container.RunLauncher(args[2], os.Stderr))
	case len(args) == 3 && args[1] == forward.Command:
		resident.UnmapProgram()
		if forward.Run(args[2], os.Stdout) != nil { // Run has written the reason
			os.Exit(1)
		}
	case len(args) == 3 && args[1] == ingress.Command && filepath.IsAbs(args[2]):
		resident.UnmapProgram()
		err = ingress.Run(args[2])
	case len(args) == 3 && args[1] == output.Command:
		resident.UnmapProgram()
		err = output.RunCollector(args[2])
	case len(args) == 3 && args[1] == upgrade.Command:
		err = upgrade.SuperviseUpgrade(args[2])
	default:
		runsHelpers.Store(true)
		return
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "ganglion: "+err.Error())
		os.Exit(1)
	}
	os.Exit(0)
}

// helperProgram is the path of this executable, which the agent re-executes to start helper processes. After an upgrade, the
// path points to the new binary. It is empty if RunHelper was never called.
type helperProgram string

func findHelperProgram() (helperProgram, error) {
	if !runsHelpers.Load() {
		return "", nil
	}
	path, err := os.Executable()
	if err != nil {
		return "", fmt.Errorf("find this program, to run it as a helper process: %w", err)
	}
	return helperProgram(path), nil
}

// command returns the command line of a helper process, or nil if the program cannot run one.
func (p helperProgram) command(name string) []string {
	if p == "" {
		return nil
	}
	return []string{string(p), name}
}
