// Command ganglion is the whole of ganglion in one binary: the agent of a host,
// and the commands that talk to any agent of a mesh.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/cli"
)

func main() {
	runIfAgentSubprocess()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	code := cli.Run(ctx, buildVersion(), os.Args[1:])
	stop()
	os.Exit(code)
}
