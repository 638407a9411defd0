//go:build !linux

package artifact

import "math"

// freeSpace is unknown on this system; a full disk shows as a write error.
func freeSpace(string) (int64, error) { return math.MaxInt64, nil }

// syncAll is not needed on this system, which unpacks no images.
func syncAll(string) error { return nil }
