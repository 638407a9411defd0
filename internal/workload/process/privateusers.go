//go:build linux

package process

import (
	"fmt"
	"hash/fnv"
	"log/slog"
	"maps"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// UIDRange is a range of user ids for the private users of apps.
type UIDRange struct {
	First, Last uint32
}

func (r UIDRange) has(uid uint32) bool { return r.First <= uid && uid <= r.Last }

// privateUIDs is the default uid range for apps. It lies above the ranges that others use: subordinate ids of login.defs
// end at 600,100,000, ids that SSSD and Samba derive from a domain at 2,000,200,000, and systemd uses some from
// 2,147,352,576 on.
var privateUIDs = UIDRange{First: 2_100_000_000, Last: 2_100_065_535}

// firstPrivateUIDs is the uid range of early releases, whose apps keep their ids. It is also used if the agent runs in a
// container that has no higher ids.
var firstPrivateUIDs = UIDRange{First: 800_000, Last: 865_535}

// defaultUIDs returns the range for new apps on a host with this /proc/self/uid_map.
func defaultUIDs(uidMap string) UIDRange {
	if uidMap == "" { // a kernel without user namespaces
		return privateUIDs
	}
	for line := range strings.Lines(uidMap) {
		var inside, outside, count uint64
		if _, err := fmt.Sscan(line, &inside, &outside, &count); err != nil {
			continue
		}
		if inside <= uint64(privateUIDs.First) && uint64(privateUIDs.Last) < inside+count {
			return privateUIDs
		}
	}
	return firstPrivateUIDs
}

// uidsFormat is the format of uids.json: an object of apps and their user ids.
const uidsFormat = 1

// privateUsers assigns each app a uid from a reserved range. A uid is recorded and never given to another app, because
// files of the first app may be anywhere.
type privateUsers struct {
	path     string
	uidRange UIDRange
	mu       sync.Mutex
	byApp    map[string]uint32
	taken    map[uint32]string // app by user id
}

// loadAppUIDs reads the recorded ids. If the file is lost, damaged or from an old
// backup, the missing ids are taken from the owners of the apps' directories.
func loadAppUIDs(path string, span UIDRange, appsPath string, log *slog.Logger) (*privateUsers, error) {
	u := &privateUsers{path: path, uidRange: span, byApp: map[string]uint32{}, taken: map[uint32]string{}}
	recorded := map[string]uint32{}
	if err := durable.ReadOrQuarantine(path, uidsFormat, &recorded, log, "user ids are taken from the directories of copies"); err != nil {
		return nil, fmt.Errorf("read user ids: %w", err)
	}
	for _, app := range slices.Sorted(maps.Keys(recorded)) {
		if (workload.CopyID{App: app}).Valid() { // an older release may have saved the file's format header as if it were an app
			u.claimLocked(app, recorded[app])
		}
	}

	known := len(u.byApp)
	dirs, _ := filepath.Glob(filepath.Join(appsPath, "*", "*"))
	for _, dir := range dirs {
		if uid, ok := dirOwner(dir); ok && u.isPrivate(uid) {
			u.claimLocked(filepath.Base(filepath.Dir(dir)), uid)
		}
	}
	if len(u.byApp) > known {
		if err := u.save(); err != nil {
			log.Warn("user ids that were found again are not recorded", "error", err)
		}
	}
	return u, nil
}

func (u *privateUsers) save() error {
	b, err := durable.Marshal(uidsFormat, u.byApp)
	if err != nil {
		return err
	}
	return durable.Replace(u.path, b, 0o600)
}

func dirOwner(dir string) (uint32, bool) {
	info, err := os.Lstat(dir)
	if err != nil || !info.IsDir() {
		return 0, false
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	return st.Uid, ok
}

// isPrivate reports whether uid may be the private user of an app.
func (u *privateUsers) isPrivate(uid uint32) bool {
	return u.uidRange.has(uid) || privateUIDs.has(uid) || firstPrivateUIDs.has(uid)
}

// claim makes uid the app's user, unless the app already has another uid or another app has this one. It reports whether
// uid is the app's user afterwards.
func (u *privateUsers) claim(app string, uid uint32) (bool, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	known := len(u.byApp)
	if !u.claimLocked(app, uid) {
		return false, nil
	}
	if len(u.byApp) == known {
		return true, nil
	}
	return true, u.save()
}

func (u *privateUsers) claimLocked(app string, uid uint32) bool {
	if got, ok := u.byApp[app]; ok {
		return got == uid
	}
	if _, ok := u.taken[uid]; ok || uid == 0 {
		return false
	}
	u.byApp[app], u.taken[uid] = uid, app
	return true
}

// uidOf returns the app's user id, and allocates one if the app has none. The search begins at a hash of the record's
// path and the app's name, so that agents that share a host (as in the demo) rarely pick the same uid.
func (u *privateUsers) uidOf(app string) (uint32, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if uid, ok := u.byApp[app]; ok {
		return uid, nil
	}

	h := fnv.New32a()
	_, _ = h.Write([]byte(u.path + "\x00" + app))
	size := uint64(u.uidRange.Last-u.uidRange.First) + 1
	for i := range size {
		uid := u.uidRange.First + uint32((uint64(h.Sum32())+i)%size)
		if _, ok := u.taken[uid]; ok {
			continue
		}
		if _, err := user.LookupId(strconv.FormatUint(uint64(uid), 10)); err == nil {
			continue // somebody has an account in our range
		}
		return uid, u.record(app, uid)
	}
	return 0, fmt.Errorf("find a user id for app %s: all of %d–%d are taken; widen the range", app, u.uidRange.First, u.uidRange.Last)
}

// record assigns uid to app, and saves that on disk before the uid is used.
func (u *privateUsers) record(app string, uid uint32) error {
	u.byApp[app] = uid
	if err := u.save(); err != nil {
		delete(u.byApp, app)
		return fmt.Errorf("record user id of app %s: %w", app, err)
	}
	u.taken[uid] = app
	return nil
}
