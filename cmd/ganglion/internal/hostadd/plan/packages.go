package plan

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// Package is a deb or an rpm of ganglion on the user's machine.
type Package struct {
	Path, Format, Arch, Release string
	Size                        int64
	Built                       time.Time
}

// choosePackage returns the package of the given release that fits a machine, or else the newest one that fits.
func choosePackage(all []Package, m Machine, release string) (*Package, error) {
	fit := slices.DeleteFunc(slices.Clone(all), func(p Package) bool { return p.Format != m.Format || p.Arch != m.Arch })
	switch {
	case m.Format == "":
		return nil, errors.New("it has neither dpkg nor rpm; start ganglion agent there by other means, and run ganglion join")
	case len(fit) == 0 && m.Arch != "amd64" && m.Arch != "arm64":
		return nil, fmt.Errorf("its architecture is %s, and ganglion has packages only for amd64 and arm64", m.Arch)
	case len(fit) == 0:
		return nil, fmt.Errorf("it needs the %s for %s, which was not found; build it into dist/ with make packages, or name it with --package", m.Format, m.Arch)
	}
	slices.SortStableFunc(fit, func(a, b Package) int { return b.Built.Compare(a.Built) })
	return &fit[max(0, slices.IndexFunc(fit, func(p Package) bool { return p.Release == release }))], nil
}
