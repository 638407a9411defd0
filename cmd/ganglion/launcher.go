//go:build linux

package main

import (
	"io"

	"github.com/ganglion-mesh/ganglion/workload/container"
)

// launcherCommand makes this binary the launcher of a systemd unit that runs an image. It is not
// a command that users see.
const launcherCommand = container.Command

func runLauncher(file string, errs io.Writer) int { return container.RunLauncher(file, errs) }
