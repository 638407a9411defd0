package intent

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// The range of run.open_files. The maximum is Linux's default of fs.nr_open.
const (
	minOpenFiles = 128
	maxOpenFiles = 1 << 20
)

const copyPlaceholder = "${" + syntax.PlaceholderCopy + "}"

var umaskForm = lazyregexp.New(`^0?[0-7]{3}$`)

// reservedRuntimeDirs are directories in /run that the host needs even while they are empty.
var reservedRuntimeDirs = []string{"credentials", "dbus", "ganglion", "lock", "log", "mount", "netns", "private", "shm", "sshd", "systemd", "udev", "user"}

// checkProcessSettings validates the umask, the open files and the runtime directory of a.Run.
func checkProcessSettings(f field, a App) {
	r := a.Run
	if r.Umask != "" && !umaskForm().MatchString(r.Umask) {
		f.at("umask").fail("%s is not a umask; write three or four octal digits, as in \"0027\"", syntax.Quote(r.Umask))
	}
	if r.OpenFiles != 0 {
		f.at("open_files").checkRange(r.OpenFiles, minOpenFiles, maxOpenFiles)
	}

	name := strings.ReplaceAll(r.RuntimeDir, copyPlaceholder, "0")
	switch dir := f.at("runtime_dir"); {
	case name == "":
	case !labelForm().MatchString(name):
		dir.fail("%s is not a name in /run; write \"web\" for /run/web, with letters, digits, '-', '_', '.' and ${copy.n}", syntax.Quote(r.RuntimeDir))
	case slices.Contains(reservedRuntimeDirs, name):
		dir.fail("/run/%s belongs to the host; choose another name", name)
	case r.SharesRuntimeDir(a.Ports) && (a.Copies() > 1 || a.Update.Strategy == StrategyBlueGreen):
		dir.fail("two copies on one host would share /run/%s; write \"%s-${copy.n}\"", name, name)
	}
}

// checkBefore validates r.Before. The host's shell runs both commands, which limits the names of variables.
func (r Run) checkBefore(f field, ports map[string]Port) {
	if len(r.Before) == 0 {
		return
	}
	if r.Image != "" {
		f.fail("an app with an image cannot have it; run the command in its entrypoint, or as a job that the app names in after")
		return
	}

	checkCommand(f, r.Before, r.Artifact != "", ports)
	if names := slices.DeleteFunc(sortedKeys(r.Env), func(name string) bool { return !strings.Contains(name, ".") }); len(names) > 0 {
		f.fail("the shell that runs it would drop the variable %s; leave one of them out", syntax.Quote(names[0]))
	}
}

// SharesRuntimeDir reports whether two copies with these ports could be placed on one host, and
// would then need the same runtime directory. A static port keeps copies on separate hosts.
func (r Run) SharesRuntimeDir(ports map[string]Port) bool {
	if r.RuntimeDir == "" || strings.Contains(r.RuntimeDir, copyPlaceholder) {
		return false
	}
	for _, p := range ports {
		if p.Static != 0 {
			return false
		}
	}
	return true
}
