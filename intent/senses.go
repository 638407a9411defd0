package intent

import (
	"path"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/hostconfig"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Sense is a user-declared source of facts on every host, for reflexes with the scope
// "sense:NAME". It runs a command, watches files, or listens to events of the mesh.
// Exactly one of Command, Files and Events is set.
type Sense struct {
	Name string `json:"name" hcl:",label"`
	// Command is the absolute path of a program, and its arguments; no shell. The first non-empty line of its output is the
	// reading. Conditions can use that line as text and, if it is a number, as a value.
	Command []string `json:"command,omitempty"`
	Every   Duration `json:"every,omitempty" hcl:",nonzero"`   // time between the starts of two runs of the command; default 10s
	Timeout Duration `json:"timeout,omitempty" hcl:",nonzero"` // time limit of one run; default: the interval between runs, at most 10s
	User    string   `json:"user,omitempty"`                   // the user that runs the command; default: an unprivileged user
	// Files are absolute paths to watch. For a directory, all its entries are watched. The paths need not exist.
	Files []string `json:"files,omitempty"`
	// Events are patterns of NATS subjects without the prefix of the mesh, as in
	// "app.db.*.unhealthy".
	Events []string `json:"events,omitempty"`
	// Tree extends Files to all directories below the named ones, also to new ones: at most 4,096 directories. Links to
	// directories are not followed.
	Tree bool `json:"tree,omitempty"`
	// Match is a regular expression (RE2). With it, a sense of Files counts the new lines that match instead of the changes.
	// It follows the rotation of the files, and needs the same consent as a command.
	Match string `json:"match,omitempty"`
	// Unit is a systemd unit. Command runs only while that unit is active; at other times the sense's variables are unknown.
	Unit string `json:"unit,omitempty"`
}

// Defaults and limits for a user-declared sense (Sense).
const (
	defaultSenseEvery = 10 * Second
	minSenseEvery     = Second
	maxSenseEvery     = Minute
	minSenseTimeout   = 10 * Millisecond
	maxSenseFiles     = 64
	maxSenseEvents    = 16
)

// Validate returns the problems of one sense declaration. Their field paths are relative to the declaration.
func (s Sense) Validate() error { return asError(s.problems()) }

func (s Sense) problems() []Problem {
	var collector problemCollector
	s.checkSenseDeclaration(collector.rootFieldPath())
	return collector.problems
}

func (s Sense) checkSenseDeclaration(f field) {
	f.at("name").failIf(syntax.CheckName(s.Name))

	kinds := 0
	for _, list := range [][]string{s.Command, s.Files, s.Events} {
		if len(list) > 0 {
			kinds++
		}
	}

	switch {
	case kinds == 0:
		f.fail("a command, files or events are required, as in command = [\"/usr/local/bin/temperature\"]")
	case kinds > 1:
		f.fail("a sense has a command, files or events, and one of them alone; declare another")
	case s.Tree && len(s.Files) == 0:
		f.at("tree").fail("only a sense of files can watch a tree; remove tree, or name a directory in files")
	case s.Match != "" && len(s.Files) == 0:
		f.at("match").fail("only a sense of files can match lines; remove match, or name a log file in files")
	case s.Match != "" && s.Tree:
		f.at("tree").fail("match reads the named files, and no directory; remove tree, and name each log file in files")
	case len(s.Command) > 0:
		s.checkCommand(f)
	case s.Every != 0 || s.Timeout != 0 || s.User != "" || s.Unit != "":
		f.fail("files and events are reported as they happen: every, timeout, user and unit belong to a command")
	case len(s.Files) > 0:
		s.checkWatchedPaths(f.at("files"))
		f.at("match").checkLinePattern(s.Match)
	default:
		s.checkEventPatterns(f.at("events"))
	}
}

// checkEventPatterns validates the form of the patterns, but not whether such events exist.
func (s Sense) checkEventPatterns(f field) {
	if len(s.Events) > maxSenseEvents {
		f.fail("%d patterns; at most %d are allowed", len(s.Events), maxSenseEvents)
		return
	}
	for i, p := range s.Events {
		f.item(i).checkText(p, syntax.MaxText)
		if p == "" {
			f.item(i).fail("a pattern is required, as in app.web.*.unhealthy")
		}
	}
}

func (s Sense) checkWatchedPaths(files field) {
	if len(s.Files) > maxSenseFiles {
		files.fail("%d paths; at most %d are allowed", len(s.Files), maxSenseFiles)
		return
	}
	for i, p := range s.Files {
		files.item(i).checkText(p, syntax.MaxText)
		if !strings.HasPrefix(p, "/") || path.Clean(p) != p {
			files.item(i).fail("%s is not the plain absolute path of a file on the hosts", syntax.Quote(p))
		}
	}
}

func (s Sense) checkCommand(f field) {
	command := f.at("command")
	if len(s.Command) > MaxArgv {
		command.fail("%d words; at most %d are allowed", len(s.Command), MaxArgv)
		return
	}
	for i, w := range s.Command {
		command.item(i).checkCommandWord(w)
	}
	if !strings.HasPrefix(s.Command[0], "/") {
		command.fail("%s is not the absolute path of a program on the hosts", syntax.Quote(s.Command[0]))
	}

	if s.Every != 0 && (s.Every < minSenseEvery || s.Every > maxSenseEvery) {
		f.at("every").fail("%s is out of bounds; want %s to %s", s.Every, minSenseEvery, maxSenseEvery)
	}
	if s.Timeout != 0 && (s.Timeout < minSenseTimeout || s.Timeout > maxSenseEvery) {
		f.at("timeout").fail("%s is out of bounds; want %s to %s", s.Timeout, minSenseTimeout, maxSenseEvery)
	}
	if s.User != "" && !userForm().MatchString(s.User) {
		f.at("user").fail("%s is not the name or number of a user", syntax.Quote(s.User))
	}
	if s.Unit != "" {
		f.at("unit").failIf(hostconfig.CheckUnits([]string{s.Unit}))
	}
}

// NeedsConsent reports whether a host must allow the sense. A command can do anything, and a pattern can probe the content of
// any file.
func (s Sense) NeedsConsent() bool { return len(s.Command) > 0 || s.Match != "" }

// Argv returns the command as the program gets it, with "${" for each one that Literal has escaped.
func (s Sense) Argv() []string { return mapSlice(s.Command, unescapeLiteral) }

func (s Sense) withDefaults() Sense {
	if len(s.Command) > 0 {
		setDefault(&s.Every, defaultSenseEvery)
		setDefault(&s.Timeout, min(s.Every, 10*Second))
	}
	return s
}

func (s Sense) withoutDefaults() Sense {
	clearDefault(&s.Timeout, Sense{Command: s.Command, Every: s.Every}.withDefaults().Timeout)
	clearDefault(&s.Every, Sense{Command: s.Command}.withDefaults().Every)
	return s
}
