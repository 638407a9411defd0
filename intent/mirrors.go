package intent

import (
	"reflect"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Mirror keeps a crash-consistent replica of an app's volumes on other hosts, which are called holders. One mirror
// covers all volumes of a copy.
type Mirror struct {
	Every Duration `json:"every,omitempty"`                // time between two updates (rounds) of the mirror, 1s to 24h; default 1m
	Hosts int      `json:"hosts,omitempty" hcl:",nonzero"` // how many hosts keep a mirror, up to 3; default 1
	// MaxPause is how long the copy may be paused for one update of the mirror. Default 2s.
	MaxPause Duration `json:"max_pause,omitempty"`
	// LostAfter is how long a host that keeps a mirror must be down before another host replaces it. If on_loss is
	// OnLossMirror, it is also how long the copy's own host must be down before the copy starts from a mirror. Default 10m,
	// which is longer than a reboot.
	LostAfter Duration `json:"lost_after,omitempty"`
	// MaxAge limits the data lost in an automatic failover. A copy starts from its mirror only if the mirror was at most
	// this old when the copy's host was lost. By default, the mirror's updates must have been on schedule.
	MaxAge Duration `json:"max_age,omitempty"`
}

// The bounds of mirrors and backups.
const (
	defaultBackupSchedule = "@hourly"
	defaultVerifySchedule = "@weekly"
	maxKeep               = 10_000
)

// Mirror returns the mirror settings of the app's volumes, with defaults. Backups normally read from a mirror rather than
// from the live volumes. So an app with such a backup gets an hourly mirror even if it declares none.
func (a App) Mirror() (m Mirror, ok bool) {
	for _, v := range a.Volumes { // all volumes that declare a mirror declare the same one
		if v.Mirror != nil {
			return v.Mirror.withDefaults(), true
		}
		ok = ok || v.Backup != nil && !v.Backup.AtHome()
	}
	if !ok {
		return Mirror{}, false
	}
	return Mirror{Every: Hour}.withDefaults(), true
}

// BeginsFromMirror reports whether a copy automatically restarts from its mirror when the host with its data is lost.
func (a App) BeginsFromMirror() bool {
	for _, v := range a.Volumes {
		if v.OnLoss == OnLossMirror {
			return true
		}
	}
	return false
}

func (m Mirror) withDefaults() Mirror {
	setDefault(&m.Every, Minute)
	setDefault(&m.Hosts, 1)
	setDefault(&m.MaxPause, 2*Second)
	setDefault(&m.LostAfter, 10*Minute)
	return m
}

func (m Mirror) withoutDefaults() Mirror {
	defaults := Mirror{}.withDefaults()
	clearDefault(&m.Every, defaults.Every)
	clearDefault(&m.Hosts, defaults.Hosts)
	clearDefault(&m.MaxPause, defaults.MaxPause)
	clearDefault(&m.LostAfter, defaults.LostAfter)
	return m
}

// mapPointer returns a pointer to f(*p), or nil if p is nil.
func mapPointer[T any](p *T, f func(T) T) *T {
	if p == nil {
		return nil
	}
	return new(f(*p))
}

// checkMirrors validates the mirror and backup settings of the app's volumes. The app's defaults must already be filled in.
func (a App) checkMirrors(f field) {
	var mirrored, backedUp string // the names of the first volume with a mirror, and of the first with a backup
	_, hasMirror := a.Mirror()
	for _, name := range sortedKeys(a.Volumes) {
		v, at := a.Volumes[name], f.key(name)
		switch {
		case v.Mirror == nil:
		case mirrored == "":
			mirrored = name
			v.Mirror.check(at.at("mirror"))
		case *v.Mirror != *a.Volumes[mirrored].Mirror:
			at.at("mirror").fail("it differs from the mirror of volume %s; one mirror covers all volumes of the app, so declare it once", syntax.Quote(mirrored))
		}

		switch {
		case v.Backup == nil:
		case backedUp == "":
			backedUp = name
			v.Backup.check(at.at("backup"))
			a.checkDump(at.at("backup.dump"), *v.Backup)
			a.checkProof(at.at("backup.verify"), v.Backup.Verify)
		case !reflect.DeepEqual(v.Backup, a.Volumes[backedUp].Backup):
			at.at("backup").fail("it differs from the backup of volume %s; one backup covers all volumes of the app, so declare it once", syntax.Quote(backedUp))
		}

		switch {
		case v.OnLoss != OnLossMirror:
		case !hasMirror:
			at.at("on_loss").fail("the volume has no mirror; add mirror {}")
		case !a.Singleton:
			at.at("on_loss").fail("a host that is only cut off would run the copy too; add singleton = true, or start it with ganglion move --from-mirror")
		}
	}
}

func (m Mirror) check(f field) {
	for _, d := range []struct {
		name            string
		is, least, most Duration
	}{
		{"every", m.Every, Second, 24 * Hour},
		{"max_pause", m.MaxPause, 10 * Millisecond, Minute},
		{"lost_after", m.LostAfter, 10 * Second, 7 * 24 * Hour},
	} {
		if d.is < d.least || d.is > d.most {
			f.at(d.name).fail("%s is out of bounds; want %s to %s", d.is, d.least, d.most)
		}
	}

	if m.MaxAge != 0 && m.MaxAge <= m.Every {
		f.at("max_age").fail("%s is not longer than a round; want more than every = %s", m.MaxAge, m.Every)
	}
	f.at("hosts").checkRange(m.Hosts, 1, MaxMirrors)
}
