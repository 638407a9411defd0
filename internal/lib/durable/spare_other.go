//go:build !linux

package durable

import (
	"errors"
	"io/fs"
	"os"
)

// ReserveDiskSpace does nothing: only Linux hosts run agents.
func ReserveDiskSpace(string) error { return nil }

func replaceViaPreallocFile(string, []byte, fs.FileMode, bool) error { return errors.ErrUnsupported }

// RemoveAndReserveSpace removes a file.
func RemoveAndReserveSpace(path string) error { return os.Remove(path) }

// Preallocate does nothing: only Linux hosts run agents.
func Preallocate(string, int64) error { return nil }

// MkdirAll is os.MkdirAll.
func MkdirAll(dir string, mode fs.FileMode) error { return os.MkdirAll(dir, mode) }
