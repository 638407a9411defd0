//go:build linux

package restic

import (
	"context"
	"fmt"
	"os/exec"
	"time"
)

// Version is a release of restic. The zero value is an unknown one.
type Version struct{ Major, Minor, Patch int }

const (
	supportedMinor = 14
	// taggingMinor is the first minor release of restic that splits tags at commas. A backup by an earlier release would not
	// show up in any list.
	taggingMinor = 12
	// RemedyOld is the advice for a host whose restic is too old.
	RemedyOld = "install restic 0.14 or later"
)

// InstalledVersion asks the restic in PATH for its version.
func InstalledVersion(ctx context.Context) (v Version) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "restic", "version")
	cmd.Dir, cmd.Env, cmd.WaitDelay = "/", Repository{}.environ(""), time.Second
	out, _ := cmd.Output() // on an error the version stays unknown
	if _, err := fmt.Sscanf(string(out), "restic %d.%d.%d", &v.Major, &v.Minor, &v.Patch); err != nil {
		return Version{}
	}
	return v
}

// Old reports whether v is known to be older than the releases that this package supports.
func (v Version) Old() bool { return v.isBelow(supportedMinor) }

func (v Version) isBelow(minor int) bool { return v != Version{} && v.Major == 0 && v.Minor < minor }

func (v Version) String() string { return fmt.Sprintf("%d.%d.%d", v.Major, v.Minor, v.Patch) }

// addUpgradeRemedy sets the remedy of e to upgrading restic, if v is too old. It is for failures without a known cause.
func (v Version) addUpgradeRemedy(e *Error) *Error {
	if v.Old() {
		e.Remedy = fmt.Sprintf("this host has restic %v; %s", v, RemedyOld)
	}
	return e
}
