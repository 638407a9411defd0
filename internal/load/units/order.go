package units

import (
	"path"
	"slices"
	"strings"

	"github.com/coreos/go-systemd/v22/unit"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
)

// reachedTargets are reached before the agent starts: its unit has the default dependencies, and comes after the network.
var reachedTargets = setOf(`sysinit.target basic.target local-fs-pre.target local-fs.target swap.target sockets.target paths.target
	slices.target network-pre.target network.target network-online.target`)

// addDependencies keeps the units that a setting names.
func (s *service) addDependencies(st setting) {
	for name := range strings.FieldsSeq(st.value) {
		if dep := (setting{st.section, st.key, name}); !reachedTargets[name] && !slices.Contains(s.dependencies, dep) {
			s.dependencies = append(s.dependencies, dep)
		}
	}
}

const mountIsOnlyAwaited = "the copy waits until this is mounted, but neither mounts it nor stops with it; let each boot mount it"

// dependOnHostUnit converts a dependency on a unit that stays with systemd.
func (s *service) dependOnHostUnit(dep setting) {
	mount, isMount := strings.CutSuffix(dep.value, ".mount")
	switch {
	case dep.key == "After":
		s.waitFor(dep, dep.value)
	case isMount && dep.key != "Wants" && dep.key != "PartOf":
		s.waitForMounts(dep, unit.UnitNamePathUnescape(mount), true)
		s.note(dep, mountIsOnlyAwaited)
	default:
		s.note(dep, "the app neither starts this unit nor stops with it, and also runs if it has failed; let each boot start the unit")
	}
}

func (s *service) convertMountsFor(st setting) {
	paths, _ := splitWords(st.value, false) // like systemd, keep the words before a quote that is not closed
	required := st.key == "RequiresMountsFor"
	for _, p := range paths {
		s.waitForMounts(st, p, required)
	}
	if required {
		s.note(st, mountIsOnlyAwaited)
	} else {
		s.note(st, "the copy waits while this is being mounted, but does not mount it; let each boot mount it")
	}
}

// waitForMounts delays the copy until the file systems of a path are mounted. Unless they are required, it also starts
// after a mount has failed.
func (s *service) waitForMounts(st setting, p string, required bool) {
	switch p = path.Clean(p); {
	case !path.IsAbs(p):
		s.note(st, "systemd ignores a path that is not absolute too")
	case p == "/":
	case required:
		s.waitFor(st, p)
	default:
		for _, name := range pid1.UnitsOf([]string{p}) {
			if path.Ext(name) == ".mount" {
				s.waitFor(st, name)
			}
		}
	}
}

func (s *service) waitFor(st setting, entry string) {
	if !slices.Contains(s.app.WaitFor, entry) {
		s.try(st, func(a *intent.App) { a.WaitFor = append(slices.Clip(a.WaitFor), entry) })
	}
}

// adviceForCondition returns the advice for a key that begins with Condition or Assert.
func adviceForCondition(key string) string {
	test, isAssertion := strings.CutPrefix(key, "Assert")
	test = strings.TrimPrefix(test, "Condition")
	step := "ExecCondition="
	if isAssertion {
		step = "ExecStartPre="
	}

	const lost = "the app starts without this test; "
	switch {
	case test == "PathIsMountPoint":
		return lost + "to wait for a mount of systemd, add the path to wait_for"
	case hasAnyPrefix(test, "Path", "File", "Directory", "ACPower", "Environment") || strings.HasSuffix(test, "Pressure"):
		return lost + "write it as a command in " + step + ", which runs as the app's user, and convert again"
	}
	return lost + "choose the hosts that pass it with place"
}
