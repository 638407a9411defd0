package units

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// The defaults of systemd that differ from those of an app.
const (
	defaultUmask     = "0022"
	defaultStopGrace = 90 * intent.Second
)

// service is a service that becomes an app.
type service struct {
	*converter
	*unitFile
	timer *unitFile // nil if no timer starts the service

	app          intent.App
	description  string
	env          map[string]string // the values of the variables, with those that have become secrets
	secretOf     map[string]string // the secret of a variable
	dependencies []setting         // one for each unit that the service names
	dataPaths    []string          // the paths that the service names, and at which programs keep data
	notes        []Note
}

// convert fills in s.app. The error says why the service cannot become an app.
func (s *service) convert() error {
	if err := cmp.Or(s.checkUmbrella(), s.checkKind()); err != nil {
		return err
	}
	if s.notes = s.remarks; s.timer != nil {
		s.notes = append(s.notes, s.timer.remarks...)
	}

	s.env, s.secretOf = map[string]string{}, map[string]string{}
	s.app.Run = intent.Run{Dir: "/", Umask: defaultUmask}
	s.app.Stop.Grace = defaultStopGrace
	if s.machine.hasUnit(s.name) && syntax.CheckName(s.machine.Name) == nil {
		s.app.Place.Host = s.machine.Name
	}

	settings := s.effective()
	for _, step := range []func([]setting) error{s.convertUser, s.convertKind, s.convertDirectories, s.convertEnvironment, s.convertCommands} {
		if err := step(settings); err != nil {
			return err
		}
	}
	if err := s.app.Validate(); err != nil {
		return fmt.Errorf("its app would be invalid: %s", firstProblem(err))
	}

	s.convertSandbox(settings)
	s.noteFileCapabilities(settings)
	for _, st := range settings {
		if err := s.convertSetting(st); err != nil {
			return err
		}
	}
	return nil
}

func (s *service) checkKind() error {
	switch {
	case strings.Contains(s.path, "/systemd/user/"):
		return errors.New("it is the unit of a user; copy it to another directory, add User=, and write out %h")
	case isTemplate(s.name):
		return s.templateError()
	case s.last("Service", "Type") == "forking":
		return errors.New("Type=forking: an app must stay in the foreground; add the program's option for that to ExecStart=, and remove Type=")
	case s.last("Service", "StandardInput") == "socket":
		return errors.New("StandardInput=socket: nothing starts an app for each connection; keep it as a unit")
	}
	return nil
}

func (s *service) isRoot() bool { return s.app.Run.User == "root" || s.app.Run.User == "0" }

func (s *service) isJob() bool { return s.app.Once || s.app.Schedule != "" }

// convertSetting converts a setting that the steps of convert have left, or says why it is left out.
func (s *service) convertSetting(st setting) error {
	switch {
	case convertedKeys[st.key], needlessKeys[st.key]:
	case converters[st.key] != nil:
		value, err := s.expand(st.value)
		if err != nil {
			return fmt.Errorf("%s=: %w", st.key, err)
		}
		converters[st.key](s, setting{st.section, st.key, value})
	case isProtection(st.key): // see convertSandbox
	default:
		s.note(st, s.adviceFor(st))
	}
	return nil
}

// converters handle the keys that need no other.
var converters = map[string]func(*service, setting){
	"Description": func(s *service, st setting) { s.description = clip.Text(st.value) },
	"After":       (*service).addDependencies, "Requires": (*service).addDependencies, "Wants": (*service).addDependencies,
	"BindsTo": (*service).addDependencies, "Requisite": (*service).addDependencies, "PartOf": (*service).addDependencies,

	"Group": (*service).convertGroup, "SupplementaryGroups": (*service).convertSupplementaryGroups,
	"AmbientCapabilities": (*service).convertAmbientCapabilities,

	"Type":             (*service).convertType,
	"WorkingDirectory": (*service).convertWorkingDirectory,
	"UMask":            func(s *service, st setting) { s.try(st, func(a *intent.App) { a.Run.Umask = padUmask(st.value) }) },
	"LimitNOFILE":      (*service).convertOpenFiles,
	"MemoryMax":        (*service).convertMemory, "MemoryLimit": (*service).convertMemory,
	"CPUQuota": (*service).convertCPU,

	"RequiresMountsFor": (*service).convertMountsFor, "WantsMountsFor": (*service).convertMountsFor,

	"KillSignal":     (*service).convertKillSignal,
	"KillMode":       (*service).convertKillMode,
	"ExecReload":     (*service).adviseOnReload,
	"ExecStop":       (*service).convertStopCommand,
	"TimeoutStopSec": (*service).convertStopTimeout,
	"TimeoutSec": func(s *service, st setting) {
		if s.convertStopTimeout(st); s.isJob() {
			s.convertRunTimeout(st)
		}
	},
	"TimeoutStartSec": (*service).convertRunTimeout, "RuntimeMaxSec": (*service).convertRunTimeout,

	"StandardOutput": (*service).convertOutput, "StandardError": (*service).convertOutput,
	"StandardInput": func(s *service, st setting) {
		if st.value != "null" {
			s.note(st, "standard input is empty; redirect it by sh -c")
		}
	},
	"IgnoreSIGPIPE": func(s *service, st setting) {
		if !isFalse(st.value) {
			s.note(st, "a copy has the default action for SIGPIPE; start the program by sh -c \"trap '' PIPE; exec PROGRAM\"")
		}
	},
}

// try makes a change if the app stays valid. Otherwise it notes that the setting is left out.
func (s *service) try(st setting, change func(*intent.App)) {
	next := s.app
	next.Volumes = maps.Clone(next.Volumes)
	change(&next)
	if err := next.Validate(); err != nil {
		s.note(st, "left out: "+firstProblem(err))
		return
	}
	s.app = next
}

func firstProblem(err error) string {
	line, _, _ := strings.Cut(err.Error(), "\n")
	return line
}

func (s *service) convertType(st setting) {
	if !slices.Contains([]string{"simple", "exec", "idle", "oneshot"}, st.value) {
		s.note(st, "the program cannot say that it is ready; declare a check")
	}
}

func (s *service) convertWorkingDirectory(st setting) {
	dir := strings.TrimPrefix(st.value, "-")
	if dir == "~" {
		if dir = s.homeDir(); dir == "" {
			s.note(st, "this machine does not know that home directory; write it into run.dir")
			return
		}
	}
	s.dataPaths = append(s.dataPaths, dir)
	s.try(st, func(a *intent.App) { a.Run.Dir = dir })
	if path.IsAbs(dir) {
		s.waitForMounts(st, dir, !strings.HasPrefix(st.value, "-"))
	}
}

func padUmask(value string) string { return strings.Repeat("0", max(0, 4-len(value))) + value }

func (s *service) convertOpenFiles(st setting) {
	const most = 1 << 20 // the kernel's default bound, which "infinity" stands for
	soft, hard, differ := strings.Cut(st.value, ":")
	n, err := strconv.Atoi(soft)
	if soft == "infinity" || n > most {
		n, err = most, nil
	}
	if err != nil || n == 0 {
		s.note(st, "left out; write run { open_files = 65536 }")
		return
	}
	if differ && hard != soft {
		s.note(st, "run.open_files is both the soft and the hard limit; raise it if the program raises its limit")
	}
	s.try(st, func(a *intent.App) { a.Run.OpenFiles = n })
}

func (s *service) convertMemory(st setting) {
	if size, ok := parseSize(st.value); ok {
		s.try(st, func(a *intent.App) { a.Resources.MemoryLimit = size })
	} else if st.value != "infinity" {
		s.note(st, "this limit is lost; write it in bytes: resources { memory_limit = \"1GiB\" }")
	}
}

func (s *service) convertCPU(st setting) {
	percent, err := strconv.ParseUint(strings.TrimSuffix(st.value, "%"), 10, 32)
	if err != nil {
		s.note(st, "this limit is lost; write it in cores: resources { cpu_limit = 0.5 }")
		return
	}
	s.try(st, func(a *intent.App) { a.Resources.CPULimit = float64(percent) / 100 })
}

func (s *service) convertStopTimeout(st setting) {
	if span, ok := parseSpan(st.value); ok {
		s.try(st, func(a *intent.App) { a.Stop.Grace = span })
	} else {
		s.note(st, "each stop ends with a kill; raise stop.grace to what the program needs")
	}
}

func (s *service) convertRunTimeout(st setting) {
	switch span, ok := parseSpan(st.value); {
	case st.value == "infinity" && s.isJob(), st.value == "0" && s.isJob():
	case s.isJob() && st.key != "RuntimeMaxSec" && s.last("Service", "Type") != "oneshot": // it limits only the start
	case !ok && s.isJob():
		s.note(st, "the job has no timeout; set run.timeout to at most 30 days")
	case s.isJob():
		s.try(st, func(a *intent.App) { a.Run.Timeout = span })
	case st.key == "RuntimeMaxSec":
		s.note(st, "only a job has a timeout; let a reflex restart the copy")
	default:
		s.note(st, "for a slow start, raise the grace of the check, and update.deadline")
	}
}

func (s *service) convertOutput(st setting) {
	if !slices.Contains([]string{"journal", "inherit", "syslog", "journal+console"}, st.value) {
		s.note(st, "the output goes to ganglion logs; for a file, let the program write it")
	}
}

func (s *service) expand(text string) (string, error) {
	if !s.machine.hasUnit(s.name) {
		return expandSpecifiers(text, s.name, "")
	}
	return expandSpecifiers(text, s.name, s.machine.Hostname)
}

// note records what a user must know about a setting. It shows no value that may be a password.
func (s *service) note(st setting, text string) {
	value := clip.Text(st.value)
	if program, _, hasArguments := strings.Cut(value, " "); hasArguments && strings.HasPrefix(st.key, "Exec") {
		value = program + " …" // any argument may be one
	}
	if hasPassword(value) || strings.Contains(st.key, "Credential") {
		value = "…"
	}
	s.notes = append(s.notes, Note{Unit: s.name, Line: st.key + "=" + value, Text: text})
}

func (s *service) noteUnit(format string, args ...any) {
	s.notes = append(s.notes, Note{Unit: s.name, Text: fmt.Sprintf(format, args...)})
}

// addClosingNotes adds the advice that several settings share.
func (s *service) addClosingNotes() {
	for _, variable := range slices.Sorted(maps.Keys(s.secretOf)) {
		if first := slices.IndexFunc(s.services, func(o *service) bool { _, ok := o.app.Secrets[s.secretOf[variable]]; return ok }); s.services[first] == s {
			s.noteUnit("%s looks like a password; before apply, run: ganglion secret set %s", variable, s.secretOf[variable])
		}
	}
	if s.app.Place.Host == "" {
		s.noteUnit("the app may start on any host; if it needs files of one, write place { host = \"NAME\" }")
	}
}
