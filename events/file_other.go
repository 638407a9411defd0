//go:build !linux

package events

import "os"

// reserve does nothing: only Linux hosts run agents.
func reserve(*os.File, int64) error { return nil }

func openUnseen(path string) (*os.File, error) { return os.Open(path) }
