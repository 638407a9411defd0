//go:build linux

package process

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

// unrecorded adopts a copy whose records are lost or older than it is, by the
// processes of its start. Otherwise it notes these processes as orphans.
func (a *adoption) unrecorded(group []marked) {
	mark := group[0].nonce
	i := slices.IndexFunc(group, func(m marked) bool { _, ok := m.copy(); return ok })
	if i < 0 || a.knows(mark) {
		return
	}
	id, _ := group[i].copy()
	first, start := leaderOf(group)
	if first.pid != 0 && a.byID[id] == nil && a.d.newer(id, mark, start) && a.adoptMarked(id, first, group[i], start) {
		return
	}
	if a.orphans == nil {
		a.orphans = map[workload.CopyID][]string{}
	}
	a.orphans[id] = append(a.orphans[id], mark)
}

// copy returns the copy that a process belongs to. A keeper names none.
func (m marked) copy() (workload.CopyID, bool) {
	n, err := strconv.Atoi(m.get("GANGLION_COPY"))
	id := workload.CopyID{App: m.get("GANGLION_APP"), N: n}
	return id, err == nil && id.Valid()
}

// knows reports whether a mark is that of an adopted copy.
func (a *adoption) knows(mark string) bool {
	for _, h := range a.byID {
		if h.mark == mark {
			return true
		}
	}
	return false
}

// newer reports whether a start is later than all recorded starts of its copy. A
// recorded start that was not adopted has ended, and its processes are orphans.
func (d *Driver) newer(id workload.CopyID, mark string, start uint64) bool {
	check, generation := markKind(mark)
	if check {
		return false
	}
	r, err := readRun(d.dirs.recordDir(id))
	if err != nil || r.Boot != d.boot {
		return true
	}
	switch mark {
	case r.Nonce:
		_, err := readSpec(d.dirs.recordDir(id), r.Spec)
		return err != nil && start == r.StartTime
	case r.Next.Nonce:
		_, err := readSpec(d.dirs.recordDir(id), r.Next.Spec)
		return err != nil
	}
	if generation == 0 {
		return false // older releases mark checks alike
	}
	// Start times count in ticks of 10 ms, so two starts can share one.
	_, recorded := markKind(r.Nonce)
	return start > r.StartTime || start == r.StartTime && generation > recorded
}

// adoptMarked adopts the copy whose first process is first. The details come from
// named, a process whose environment names the copy. It differs from first if
// first is a keeper.
func (a *adoption) adoptMarked(id workload.CopyID, first, named marked, start uint64) bool {
	s, rebuilt := a.d.specOf(id, named)
	_, plain := first.copy()
	switch {
	case plain:
		s.Spec.Lease = nil
	case s.Spec.Lease == nil:
		s.Spec.Lease = &workload.Lease{} // the keeper knows it
	}
	if named.inImage(a.d) {
		if s.Spec.Container == nil { // rebuilt; its next start brings the rest
			s.Spec.Container = &workload.Container{}
		}
	} else if !a.d.runsAs(&s.Spec, named.pid, rebuilt) {
		return false
	}
	r := run{Boot: a.d.boot, Nonce: first.nonce, Pid: first.pid, StartTime: start, Since: sinceOf(start)}
	r.Start, _ = strconv.Atoi(named.get("GANGLION_START"))
	var err error
	if r.Spec, err = a.d.dirs.keepSpec(id, s); err != nil {
		a.d.log.Warn("a copy without records cannot be recorded", "copy", id.String(), "error", err)
		return false
	}
	if !a.take(id, r) {
		return false
	}
	a.d.log.Warn("adopted a copy that the records do not know", "copy", id.String(), "pid", first.pid)
	a.complete(id, r)
	return true
}

// specOf finds the spec of a marked process, or rebuilds it from the process.
func (d *Driver) specOf(id workload.CopyID, m marked) (s started, rebuilt bool) {
	version := m.get("GANGLION_VERSION")
	_, generation := markKind(m.nonce)
	if s, err := findSpec(d.dirs.recordDir(id), version); err == nil && s.Spec.ID == id {
		if generation > 0 {
			s.Spec.Generation = generation
		}
		return s, false
	}
	spec := workload.Spec{ID: id, Version: version, Generation: generation, Env: workload.DeclaredEnv(m.env)}
	if b, err := os.ReadFile("/proc/" + strconv.Itoa(m.pid) + "/cmdline"); err == nil {
		spec.Command = strings.Split(strings.TrimSuffix(string(b), "\x00"), "\x00")
		if m.get("CREDENTIALS_DIRECTORY") != "" { // its arguments may hold secrets, and the spec is recorded
			spec.Command = spec.Command[:1]
		}
	}
	s = started{Spec: spec}
	if d.cg.v2 != "" {
		s.Cgroup = filepath.Join(d.cg.v2, copyName(id))
	}
	return s, true
}

// runsAs reports whether a process runs as the user of its copy, so that no app can pass a
// process of its own for a copy of another. A rebuilt spec gets the user.
func (d *Driver) runsAs(spec *workload.Spec, pid int, rebuilt bool) bool {
	uid, err := program.Owner(pid)
	if err != nil {
		return false
	}
	if !d.root {
		return int(uid) == os.Geteuid()
	}
	if spec.User != "" {
		a, err := lookup(spec.User)
		return err == nil && a.uid == uid
	}
	if owner, ok := dirOwner(d.dirs.copyDir(spec.ID)); ok && owner != 0 && owner != uid {
		return false
	}
	if !d.users.private(uid) {
		spec.User = strconv.FormatUint(uint64(uid), 10)
		return rebuilt
	}
	ok, err := d.users.claim(spec.ID.App, uid)
	if err != nil {
		d.log.Warn("the user id of an app is not recorded", "app", spec.ID.App, "error", err)
	}
	return ok
}

// home returns the expected paths of a copy's files.
func (d *Driver) home(id workload.CopyID) program.Home {
	return program.Home{DataDir: d.cfg.Dir, State: filepath.Join(d.dirs.copyDir(id), stateDir), Output: d.out.Dir(id)}
}

func (d *Driver) noteDisplaced(id workload.CopyID, pid int) {
	if why := d.home(id).Displaced(pid); why != "" {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.displaced[id] = why
	}
}

// Displaced implements workload.Finder.
func (d *Driver) Displaced() map[workload.CopyID]string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return maps.Clone(d.displaced)
}

// EndLeftovers implements workload.Finder.
func (d *Driver) EndLeftovers(ctx context.Context, kept func(workload.CopyID) bool) error {
	d.mu.Lock()
	slots := maps.Clone(d.copies)
	d.mu.Unlock()
	var errs []error
	for id, s := range slots {
		if kept(id) {
			continue
		}
		s.mu.Lock()
		if err := killOrphans(ctx, s.orphans); err != nil {
			errs = append(errs, fmt.Errorf("kill the orphans of %s: %w", id, err))
		} else {
			s.orphans = nil
		}
		s.mu.Unlock()
	}
	return errors.Join(errs...)
}
