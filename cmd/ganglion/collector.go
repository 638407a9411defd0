//go:build linux

package main

import (
	"fmt"
	"io"

	"github.com/ganglion-mesh/ganglion/internal/resident"
	"github.com/ganglion-mesh/ganglion/workload/output"
)

// collectorCommand makes this binary the output collector of a host. It is not a command that
// users see.
const collectorCommand = output.Command

func runCollector(dir string, errs io.Writer) int {
	resident.UnmapProgram()
	if err := output.RunCollector(dir); err != nil {
		fmt.Fprintln(errs, "ganglion: "+err.Error())
		return exitFailed
	}
	return 0
}
