package intent

import (
	"reflect"
	"slices"
)

// Mirror keeps a crash-consistent copy of an app's volumes on other hosts, its holders. One mirror
// covers all volumes of a copy.
type Mirror struct {
	Every Duration `json:"every,omitempty"`                // time between two rounds, 1s to 24h; default 1m
	Hosts int      `json:"hosts,omitempty" hcl:",nonzero"` // how many holders, up to 3; default 1
	// MaxPause is how long the copy may stand still for one round. Default 2s.
	MaxPause Duration `json:"max_pause,omitempty"`
	// LostAfter is how long a host must be off before another one takes its place: as a holder, or
	// as the home if on_loss is OnLossMirror. Default 10m, which is longer than a reboot.
	LostAfter Duration `json:"lost_after,omitempty"`
	// MaxAge is how old a mirror may have been at the loss of the home, for on_loss to take it.
	// By default it must not have been late.
	MaxAge Duration `json:"max_age,omitempty"`
}

// Backup has restic save an app's volumes, by default from their mirror.
type Backup struct {
	To       string `json:"to"`                 // name of a backup target; required
	Schedule string `json:"schedule,omitempty"` // as that of a job; default "@hourly"
	Keep     Keep   `json:"keep,omitzero"`      // the backups that stay; the defaults hold only if no field is set
	// Files has the home save the files while the copy writes to them. It does not suit a database.
	Files bool `json:"files,omitempty"`
	// Dump has the home save the output of a command in place of the files.
	Dump *Dump `json:"dump,omitempty"`
}

// Dump holds two commands, which run beside a copy as those of ganglion exec do. Each is an argv
// without a shell and without placeholders.
type Dump struct {
	Command []string `json:"command"` // writes the data to its standard output, and exits with 0
	// Restore reads that output from its standard input, into a copy that has started on empty volumes.
	Restore []string `json:"restore"`
}

// AtHome reports whether the copy's home makes the backup, without a mirror.
func (b Backup) AtHome() bool { return b.Files || b.Dump != nil }

// Keep says which backups stay: the last ones, and the newest of so many hours, days, weeks, months
// and years that have one.
type Keep struct {
	Last    int `json:"last,omitempty" hcl:",nonzero"`    // so many of the newest; default 10
	Hourly  int `json:"hourly,omitempty" hcl:",nonzero"`  // one each for so many hours; default 24
	Daily   int `json:"daily,omitempty" hcl:",nonzero"`   // default 14
	Weekly  int `json:"weekly,omitempty" hcl:",nonzero"`  // default 8
	Monthly int `json:"monthly,omitempty" hcl:",nonzero"` // default 12
	Yearly  int `json:"yearly,omitempty" hcl:",nonzero"`  // default: none
}

// DefaultKeep returns the Keep of a backup that states none.
func DefaultKeep() Keep { return Keep{Last: 10, Hourly: 24, Daily: 14, Weekly: 8, Monthly: 12} }

// Covers reports whether k keeps all backups that other keeps: none of its numbers is lower.
func (k Keep) Covers(other Keep) bool {
	return k.Last >= other.Last && k.Hourly >= other.Hourly && k.Daily >= other.Daily &&
		k.Weekly >= other.Weekly && k.Monthly >= other.Monthly && k.Yearly >= other.Yearly
}

// The bounds of mirrors and backups.
const (
	MaxMirrors = 3 // holders of one copy

	defaultBackupSchedule = "@hourly"
	maxKeep               = 10_000
)

// Mirror returns the mirror of the app's volumes, with its defaults. A backup of the mirror
// has an hourly one if none is declared.
func (a App) Mirror() (m Mirror, ok bool) {
	for _, v := range a.Volumes { // all that have one agree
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

// Backup returns the backup of the app's volumes, with its defaults.
func (a App) Backup() (Backup, bool) {
	for _, v := range a.Volumes { // all that have one agree
		if v.Backup != nil {
			return v.Backup.withDefaults(), true
		}
	}
	return Backup{}, false
}

// BeginsFromMirror reports whether a copy whose home is lost starts from its mirror by itself.
func (a App) BeginsFromMirror() bool {
	for _, v := range a.Volumes {
		if v.OnLoss == OnLossMirror {
			return true
		}
	}
	return false
}

func (m Mirror) withDefaults() Mirror {
	orElse(&m.Every, Minute)
	orElse(&m.Hosts, 1)
	orElse(&m.MaxPause, 2*Second)
	orElse(&m.LostAfter, 10*Minute)
	return m
}

func (m Mirror) withoutDefaults() Mirror {
	plain := Mirror{}.withDefaults()
	unless(&m.Every, plain.Every)
	unless(&m.Hosts, plain.Hosts)
	unless(&m.MaxPause, plain.MaxPause)
	unless(&m.LostAfter, plain.LostAfter)
	return m
}

func (b Backup) withDefaults() Backup {
	orElse(&b.Schedule, defaultBackupSchedule)
	orElse(&b.Keep, DefaultKeep())
	return b
}

func (b Backup) withoutDefaults() Backup {
	unless(&b.Schedule, defaultBackupSchedule)
	unless(&b.Keep, DefaultKeep())
	return b
}

// mapped returns a pointer to the result of f, or nil if p is nil.
func mapped[T any](p *T, f func(T) T) *T {
	if p == nil {
		return nil
	}
	return new(f(*p))
}

// checkMirrors validates the mirror and the backup of an app that has its defaults.
func (a App) checkMirrors(f field) {
	var mirrored, saved string // the first volumes that have each
	_, hasMirror := a.Mirror()
	for _, name := range sortedKeys(a.Volumes) {
		v, at := a.Volumes[name], f.key(name)
		switch {
		case v.Mirror == nil:
		case mirrored == "":
			mirrored = name
			v.Mirror.check(at.at("mirror"))
		case *v.Mirror != *a.Volumes[mirrored].Mirror:
			at.at("mirror").fail("it differs from the mirror of volume %s; one mirror covers all volumes of the app, so declare it once", quote(mirrored))
		}
		switch {
		case v.Backup == nil:
		case saved == "":
			saved = name
			v.Backup.check(at.at("backup"))
			a.checkDump(at.at("backup.dump"), *v.Backup)
		case !reflect.DeepEqual(v.Backup, a.Volumes[saved].Backup):
			at.at("backup").fail("it differs from the backup of volume %s; one backup covers all volumes of the app, so declare it once", quote(saved))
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
	f.at("hosts").count(m.Hosts, 1, MaxMirrors)
}

func (b Backup) check(f field) {
	if b.To == "" {
		f.at("to").fail("the name of a backup target is required, as in to = \"offsite\"")
	} else {
		f.at("to").failIf(CheckName(b.To))
	}
	f.at("schedule").failIf(checkSchedule(b.Schedule))
	b.Keep.check(f.at("keep"))
}

// WhyNoDump returns why the app's data cannot come from a dump, or "".
func (a App) WhyNoDump() string {
	if a.Once || a.Schedule != "" {
		return "a job has no copy that keeps running"
	}
	for _, name := range sortedKeys(a.Volumes) {
		if a.Volumes[name].Shared {
			return "volume " + quote(name) + " is shared, and a restore would empty it under the other copies"
		}
	}
	return ""
}

func (a App) checkDump(f field, b Backup) {
	if b.Dump == nil {
		return
	}
	if b.Files {
		f.fail("a backup has either the files or a dump; remove one")
	} else if why := a.WhyNoDump(); why != "" {
		f.fail("%s; remove dump to back up the mirror", why)
	}
	check := func(f field, argv []string) {
		for i, word := range argv {
			if names, _ := Placeholders(word); len(names) > 0 {
				f.item(i).fail("${%s}: a dump has no placeholders; use the copy's environment, as in [\"sh\", \"-c\", \"cat $STATE_DIR/db\"]", names[0])
				return
			}
		}
		checkCommand(f, argv, a.Run.packaged(), nil)
	}
	check(f.at("command"), b.Dump.Command)
	check(f.at("restore"), b.Dump.Restore)
}

func (k Keep) check(f field) {
	counts := []int{k.Last, k.Hourly, k.Daily, k.Weekly, k.Monthly, k.Yearly}
	if slices.Min(counts) < 0 || slices.Max(counts) > maxKeep {
		f.fail("a number is out of bounds; want 0 to %d", maxKeep)
	}
}
