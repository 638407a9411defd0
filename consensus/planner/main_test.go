package planner

import (
	"os"
	"runtime/debug"
	"testing"
)

// TestMain trades memory for time: the histories allocate much and keep little.
func TestMain(m *testing.M) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
	m.Run()
}
