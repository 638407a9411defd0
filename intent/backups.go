package intent

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Backup configures restic backups of an app's volumes. By default they are read from the volumes' mirror.
type Backup struct {
	To       string `json:"to"`                 // name of a backup target; required
	Schedule string `json:"schedule,omitempty"` // when backups are made, written like a job's schedule; default "@hourly"
	Keep     Keep   `json:"keep,omitzero"`      // which backups are kept; its defaults apply only if none of its fields is set
	// Files backs up the live files on the copy's own host, while the copy writes to them. It does not suit a database.
	Files bool `json:"files,omitempty"`
	// Dump backs up the output of a command on the copy's own host, instead of the files.
	Dump *Dump `json:"dump,omitempty"`
	// Verify makes the mesh test a restore of the latest backup on a schedule.
	Verify *Verify `json:"verify,omitempty"`
}

// Verify configures a regular proof. The proof restores the latest backup into a temporary copy of the app, which has
// no network access. It then starts that copy and runs the app's checks.
type Verify struct {
	Schedule string `json:"schedule,omitempty"` // when the restore is tested, written like a job's schedule; default "@weekly"
	// Command is an extra test of the restored data, and must exit with 0. It runs in the temporary copy after the checks,
	// as with ganglion exec. With FilesOnly it runs in the place of the app, and reads a dump from its standard input.
	Command []string `json:"command,omitempty"`
	// FilesOnly restores and compares the files, and does not start the app. It suits an app that cannot start alone.
	FilesOnly bool `json:"files_only,omitempty"`
}

// Dump holds the commands that export and import a copy's data. They run beside the copy, as with ganglion exec. Each is an
// argv without a shell and without placeholders.
type Dump struct {
	Command []string `json:"command"` // writes the data to its standard output, and exits with 0
	// Restore is the command that loads a dump from its standard input into a copy that has started with empty volumes.
	Restore []string `json:"restore"`
}

// AtHome reports whether the backup is made on the host that has the copy's data, and not from a mirror.
func (b Backup) AtHome() bool { return b.Files || b.Dump != nil }

// Keep is the retention policy for backups, as in restic. It retains the newest backups, and one backup each for a number of
// hours, days, weeks, months and years. Periods without a backup are not counted.
type Keep struct {
	Last    int `json:"last,omitempty" hcl:",nonzero"`    // how many of the newest backups are kept; default 10
	Hourly  int `json:"hourly,omitempty" hcl:",nonzero"`  // how many hourly backups are kept; default 24
	Daily   int `json:"daily,omitempty" hcl:",nonzero"`   // how many daily backups are kept; default 14
	Weekly  int `json:"weekly,omitempty" hcl:",nonzero"`  // how many weekly backups are kept; default 8
	Monthly int `json:"monthly,omitempty" hcl:",nonzero"` // how many monthly backups are kept; default 12
	Yearly  int `json:"yearly,omitempty" hcl:",nonzero"`  // how many yearly backups are kept; default: none
}

// DefaultKeep returns the retention policy of a backup that declares none.
func DefaultKeep() Keep { return Keep{Last: 10, Hourly: 24, Daily: 14, Weekly: 8, Monthly: 12} }

// Backup returns the backup of the app's volumes, with its defaults.
func (a App) Backup() (Backup, bool) {
	for _, v := range a.Volumes { // all volumes that declare a backup declare the same one
		if v.Backup != nil {
			return v.Backup.withDefaults(), true
		}
	}
	return Backup{}, false
}

func (b Backup) withDefaults() Backup {
	setDefault(&b.Schedule, defaultBackupSchedule)
	setDefault(&b.Keep, DefaultKeep())
	b.Verify = mapPointer(b.Verify, func(v Verify) Verify { setDefault(&v.Schedule, defaultVerifySchedule); return v })
	return b
}

func (b Backup) withoutDefaults() Backup {
	clearDefault(&b.Schedule, defaultBackupSchedule)
	clearDefault(&b.Keep, DefaultKeep())
	b.Verify = mapPointer(b.Verify, func(v Verify) Verify { clearDefault(&v.Schedule, defaultVerifySchedule); return v })
	return b
}

func (b Backup) check(f field) {
	if b.To == "" {
		f.at("to").fail("the name of a backup target is required, as in to = \"offsite\"")
	} else {
		f.at("to").failIf(syntax.CheckName(b.To))
	}
	f.at("schedule").failIf(checkSchedule(b.Schedule))
	b.Keep.checkRetentionCounts(f.at("keep"))
}

// WhyNoDump returns the reason why the app cannot be backed up with a dump command, or "".
func (a App) WhyNoDump() string {
	if a.Once || a.Schedule != "" {
		return "a job has no copy that keeps running"
	}
	for _, name := range sortedKeys(a.Volumes) {
		if a.Volumes[name].Shared {
			return "volume " + syntax.Quote(name) + " is shared, and a restore would empty it under the other copies"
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
	a.checkBackupCommand(f.at("command"), "a dump", b.Dump.Command)
	a.checkBackupCommand(f.at("restore"), "a dump", b.Dump.Restore)
}

func (a App) checkProof(f field, v *Verify) {
	if v == nil {
		return
	}
	f.at("schedule").failIf(checkSchedule(v.Schedule))
	if len(v.Command) > 0 {
		a.checkBackupCommand(f.at("command"), "a proof", v.Command)
	}
}

// checkBackupCommand validates a dump, restore or verify command, which runs beside a copy. purpose names it in messages.
func (a App) checkBackupCommand(f field, purpose string, argv []string) {
	for i, word := range argv {
		if names, _ := syntax.Placeholders(word); len(names) > 0 {
			f.item(i).fail("${%s}: %s has no placeholders; use the copy's environment, as in [\"sh\", \"-c\", \"cat $STATE_DIR/db\"]", names[0], purpose)
			return
		}
	}
	checkCommand(f, argv, a.Run.hasPackageOrImage(), nil)
}

func (k Keep) checkRetentionCounts(f field) {
	counts := []int{k.Last, k.Hourly, k.Daily, k.Weekly, k.Monthly, k.Yearly}
	if slices.Min(counts) < 0 || slices.Max(counts) > maxKeep {
		f.fail("a number is out of bounds; want 0 to %d", maxKeep)
	}
}

// checkNoBackup checks only the form of the entries, because a rollback may remove the volume or the mount that one names.
func (a App) checkNoBackup(f field) {
	for i, name := range a.NoBackup {
		if !strings.HasPrefix(name, "/") && syntax.CheckName(name) != nil {
			f.item(i).fail("%.80q is neither the name of a volume nor an absolute path", name)
		}
	}
}
