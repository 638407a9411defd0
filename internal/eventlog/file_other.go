//go:build !linux

package eventlog

import "os"

// preallocate does nothing: only Linux hosts run agents.
func preallocate(*os.File, int64) error { return nil }

func openNoAtime(path string) (*os.File, error) { return os.Open(path) }
