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

	"github.com/ganglion-mesh/ganglion/internal/lib/accounts"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// adoptUnrecorded tries to adopt a running copy whose records are lost or outdated. It is given the copy's processes, which
// all have the same NonceVar value. If it cannot adopt them, it lists them as orphans to be killed.
func (a *copyAdopter) adoptUnrecorded(group []discoveredProcess) {
	nonce := group[0].nonce
	i := slices.IndexFunc(group, func(m discoveredProcess) bool { _, ok := m.copyID(); return ok })
	if i < 0 || a.isAdopted(nonce) {
		return
	}
	id, _ := group[i].copyID()
	first, start := oldestSessionLeader(group)
	if first.pid != 0 && a.byID[id] == nil && a.d.isNewerThanRecord(id, nonce, start) && a.adoptFromEnvironment(id, first, group[i], start) {
		return
	}
	if a.orphans == nil {
		a.orphans = map[workload.CopyID][]string{}
	}
	a.orphans[id] = append(a.orphans[id], nonce)
}

// copyID reads the copy's ID from GANGLION_APP and GANGLION_COPY in the process's environment. It returns false if they are
// missing, as in the helper process that supervises a singleton.
func (p discoveredProcess) copyID() (workload.CopyID, bool) {
	n, err := strconv.Atoi(p.getenv("GANGLION_COPY"))
	id := workload.CopyID{App: p.getenv("GANGLION_APP"), N: n}
	return id, err == nil && id.Valid()
}

// isAdopted reports whether a process with this NonceVar value in its environment has already been adopted.
func (a *copyAdopter) isAdopted(envNonce string) bool {
	for _, h := range a.byID {
		if h.runNonce == envNonce {
			return true
		}
	}
	return false
}

// isNewerThanRecord reports whether a process found in /proc is more recent than what the copy's saved records describe.
// Only then can it be the copy's current process. Otherwise it is an orphan from a run that has ended.
func (d *Driver) isNewerThanRecord(id workload.CopyID, nonce string, startTime uint64) bool {
	check, generation := parseProcessNonce(nonce)
	if check {
		return false
	}
	r, err := readRunRecord(d.dirs.recordDir(id))
	if err != nil || r.Boot != d.bootID {
		return true
	}

	switch nonce {
	case r.Nonce:
		_, err := readSpec(d.dirs.recordDir(id), r.Spec)
		return err != nil && startTime == r.StartTime
	case r.Next.Nonce:
		_, err := readSpec(d.dirs.recordDir(id), r.Next.Spec)
		return err != nil
	}
	if generation == 0 {
		return false // nonce from an older release, which could just as well belong to a health check
	}
	// Start times have a resolution of 10 ms, so two starts can have the same time. The generation then decides.
	_, recorded := parseProcessNonce(r.Nonce)
	return startTime > r.StartTime || startTime == r.StartTime && generation > recorded
}

// adoptFromEnvironment adopts a copy that has no valid record. The driver will watch rootProc for its exit. The copy's details
// are read from the environment of appProc. Normally both are the same process; for a singleton, rootProc is the copy's
// supervising parent.
func (a *copyAdopter) adoptFromEnvironment(id workload.CopyID, rootProc, appProc discoveredProcess, startTime uint64) bool {
	s, rebuilt := a.d.findOrRebuildSpec(id, appProc)
	_, plain := rootProc.copyID()
	switch {
	case plain:
		s.Spec.Lease = nil
	case s.Spec.Lease == nil:
		s.Spec.Lease = &workload.Lease{} // placeholder; the copy's supervising process will report the real lease
	}

	if appProc.runsInContainer(a.d) {
		if s.Spec.Container == nil { // the spec was rebuilt from the process; the next start supplies the full spec
			s.Spec.Container = &workload.Container{}
		}
	} else if !a.d.runsAsCopyUser(&s.Spec, appProc.pid, rebuilt) {
		return false
	}

	r := runRecord{Boot: a.d.bootID, Nonce: rootProc.nonce, Pid: rootProc.pid, StartTime: startTime, Since: startWallTime(startTime)}
	r.Start, _ = strconv.Atoi(appProc.getenv("GANGLION_START"))
	var err error
	if r.Spec, err = a.d.dirs.saveSpec(id, s); err != nil {
		a.d.log.Warn("a copy without records cannot be recorded", "copy", id.String(), "error", err)
		return false
	}
	if !a.adoptProcess(id, r) {
		return false
	}
	a.d.log.Warn("adopted a copy that the records do not know", "copy", id.String(), "pid", rootProc.pid)
	a.saveRecord(id, r)
	return true
}

// findOrRebuildSpec returns the saved spec for the app version that a process is running. If none is saved, it reconstructs
// one from the process's environment and command line.
func (d *Driver) findOrRebuildSpec(id workload.CopyID, proc discoveredProcess) (s specRecord, rebuilt bool) {
	version := proc.getenv("GANGLION_VERSION")
	_, generation := parseProcessNonce(proc.nonce)
	if s, err := findSpec(d.dirs.recordDir(id), version); err == nil && s.Spec.ID == id {
		if generation > 0 {
			s.Spec.Generation = generation
		}
		return s, false
	}
	spec := workload.Spec{ID: id, Version: version, Generation: generation, Env: workload.DeclaredEnv(proc.env)}
	if b, err := os.ReadFile("/proc/" + strconv.Itoa(proc.pid) + "/cmdline"); err == nil {
		spec.Command = strings.Split(strings.TrimSuffix(string(b), "\x00"), "\x00")
		if proc.getenv("CREDENTIALS_DIRECTORY") != "" { // the arguments may hold secrets, which must not be saved with the spec
			spec.Command = spec.Command[:1]
		}
	}
	s = specRecord{Spec: spec}
	if d.cg.v2 != "" {
		s.Cgroup = filepath.Join(d.cg.v2, copyName(id))
	}
	return s, true
}

// runsAsCopyUser reports whether a process runs as the user that its copy should have. This keeps an app from posing as
// another app's copy. A spec that was reconstructed from /proc names no user, so a regular host account is then accepted and
// stored in spec.User.
func (d *Driver) runsAsCopyUser(spec *workload.Spec, pid int, specReconstructed bool) bool {
	uid, err := program.Owner(pid)
	if err != nil {
		return false
	}
	if !d.isRoot {
		return int(uid) == os.Geteuid()
	}
	if spec.User != "" {
		if u, err := accounts.LookupLocal(spec.User); err == nil {
			return u.UID == uid
		}
		// The server of a user from a directory may be down, and the copy must not start twice then.
		owner, ok := dirOwner(d.dirs.copyDir(spec.ID))
		return ok && owner == uid
	}

	if owner, ok := dirOwner(d.dirs.copyDir(spec.ID)); ok && owner != 0 && owner != uid {
		return false
	}
	if !d.users.isPrivate(uid) {
		spec.User = strconv.FormatUint(uint64(uid), 10)
		return specReconstructed
	}
	ok, err := d.users.claim(spec.ID.App, uid)
	if err != nil {
		d.log.Warn("the user id of an app is not recorded", "app", spec.ID.App, "error", err)
	}
	return ok
}

// expectedPaths returns the expected paths of a copy's files.
func (d *Driver) expectedPaths(id workload.CopyID) program.CopyPaths {
	return program.CopyPaths{DataDir: d.cfg.Dir, State: filepath.Join(d.dirs.copyDir(id), stateDir), Output: d.out.Dir(id)}
}

func (d *Driver) noteIfPathsMoved(id workload.CopyID, pid int) {
	if why := d.expectedPaths(id).DescribePathMismatch(pid); why != "" {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.displaced[id] = why
	}
}

// Displaced implements workload.StrayProcessFinder.
func (d *Driver) Displaced() map[workload.CopyID]string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return maps.Clone(d.displaced)
}

// EndLeftovers implements workload.StrayProcessFinder.
func (d *Driver) EndLeftovers(ctx context.Context, shouldKeep func(workload.CopyID) bool) error {
	d.mu.Lock()
	slots := maps.Clone(d.copies)
	d.mu.Unlock()
	var errs []error
	for id, s := range slots {
		if shouldKeep(id) {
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
