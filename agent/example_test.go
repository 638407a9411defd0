package agent_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/signal"

	"github.com/ganglion-mesh/ganglion/agent"
)

// The main function of a program that embeds an agent.
func Example() {
	agent.RunHelper()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	cfg := agent.Config{Init: true, Ports: agent.DefaultPorts(), AllowHostBlocks: true, Logger: slog.Default()}
	for {
		a, err := agent.New(cfg)
		if err == nil {
			err = a.Run(ctx)
		}
		if !errors.Is(err, agent.ErrSettings) { // a new agent applies the changed settings
			slog.Info("the agent has ended", "error", err)
			return
		}
	}
}
