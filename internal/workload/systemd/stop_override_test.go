//go:build linux

package systemd

import (
	"errors"
	"syscall"
	"testing"
	"time"
)

func TestUnwritableStopOverrideIsAnError(t *testing.T) {
	// No file system takes a name with a NUL.
	_, err := new(bus).overrideStopSignalAndTimeout(t.Context(), "web\x00.service", syscall.SIGINT, time.Minute)
	if !errors.As(err, new(syscall.Errno)) {
		t.Errorf("got %v, want the error of the file system", err)
	}
}
