//go:build linux

package demo_test

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/cli"
)

// TestMain lets the test binary stand in for ganglion, which a Mesh copies for its agents.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && !strings.HasPrefix(os.Args[1], "-") {
		os.Exit(cli.Run(context.Background(), "dev", os.Args[1:]))
	}
	m.Run()
}
