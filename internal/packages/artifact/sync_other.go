//go:build !linux

package artifact

import (
	"math"
	"os"
)

// freeSpace reports unlimited space on this system; a full disk shows as a write error.
func freeSpace(string) (int64, error) { return math.MaxInt64, nil }

// syncAll is not needed on this system, which unpacks no images.
func syncAll(string) error { return nil }

// startWriteback does nothing on this system; the later flush writes all data.
func startWriteback(*os.File, int64, int64) {}
