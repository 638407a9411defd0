//go:build !linux

package durable

import (
	"errors"
	"io/fs"
	"os"
)

// Provide does nothing: only Linux hosts run agents.
func Provide(string) error { return nil }

func replaceViaSpareFile(string, []byte, fs.FileMode, bool) error { return errors.ErrUnsupported }

// Recycle removes a file.
func Recycle(path string) error { return os.Remove(path) }

// Reserve does nothing: only Linux hosts run agents.
func Reserve(string, int64) error { return nil }

// MkdirAll is os.MkdirAll.
func MkdirAll(dir string, mode fs.FileMode) error { return os.MkdirAll(dir, mode) }
