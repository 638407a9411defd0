// Package clitest runs command lines of ganglion inside a test's process, so that they work in virtual time too. It is for
// the tests of this repository, and may change in any release.
package clitest

import (
	"context"
	"strings"

	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/cli"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// Run runs a command line against an agent, as a script does. It returns the exit code, and both streams as one text.
func Run(ctx context.Context, agent *wire.Client, args ...string) (code int, output string) {
	return RunWithInput(ctx, agent, "", args...)
}

// RunWithInput is Run with a text on standard input.
func RunWithInput(ctx context.Context, agent *wire.Client, input string, args ...string) (code int, output string) {
	var out strings.Builder
	code = cli.RunWithAgent(ctx, agent, strings.NewReader(input), &out, args)
	return code, out.String()
}
