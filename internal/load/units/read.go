package units

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/coreos/go-systemd/v22/unit"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// Limits of one conversion.
const (
	maxUnits    = 200
	maxSettings = 2000 // of one unit
)

// unitFile is a unit with its drop-ins.
type unitFile struct {
	name     string
	path     string    // where it is installed, or was read from
	settings []setting // in the order in which systemd reads them
	strays   []string  // the places of lines that systemd ignores
}

type setting struct{ section, key, value string }

var (
	// fileHeading matches the comment that systemctl cat prints above each file.
	fileHeading = lazyregexp.New(`(?m)^# (/\S+\.(?:service|timer|socket|path|mount|target)(?:\.d/[^/\s]+\.conf)?|/\S+/(?:service|timer)\.d/[^/\s]+\.conf)[ \t]*$`)
	sectionLine = lazyregexp.New(`(?m)^[ \t]*\[(Unit|Service|Timer|Socket)\][ \t]*$`)
)

// IsUnit reports whether a file is a unit of systemd, by its name or its text.
func IsUnit(name string, text []byte) bool {
	return isUnitName(name) || sectionLine().Match(textfile.Decode(text))
}

func isUnitName(name string) bool { return path.Ext(name) == ".service" || path.Ext(name) == ".timer" }

// readUnits returns the services and timers in the files, and the services that lie beside a timer's file.
func readUnits(files []File, m Machine) (all []*unitFile, _ error) {
	for _, f := range files {
		if len(f.Text) > MaxFile {
			return nil, fmt.Errorf("%s has more than 1 MiB; is it a unit file?", quote(cmp.Or(f.Path, "standard input")))
		}
		some, err := readFile(f, m)
		if all = append(all, some...); err != nil {
			return nil, err
		}
	}
	if len(all) > maxUnits {
		return nil, fmt.Errorf("%d units; convert at most %d at once", len(all), maxUnits)
	}

	for _, u := range all {
		name := u.serviceOfTimer()
		if path.Ext(u.name) != ".timer" || slices.ContainsFunc(all, func(o *unitFile) bool { return o.name == name }) {
			continue
		}
		beside := File{Path: path.Join(path.Dir(u.path), name)}
		var err error
		if beside.Text, err = m.readFile(beside.Path); err != nil || !isUnitName(name) {
			continue // pairUnits asks for the service
		}
		some, err := readFile(beside, m)
		if all = append(all, some...); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// findHeadings returns the matches of fileHeading that systemctl cat has printed. It prints an empty line between two files, and
// each file once. Any other match is a comment of a unit.
func findHeadings(text string) (headings [][]int) {
	seen := map[string]bool{}
	for _, m := range fileHeading().FindAllStringSubmatchIndex(text, -1) {
		file, above := text[m[2]:m[3]], text[:m[0]]
		isShared := path.Ext(file) == ".conf" // a drop-in may belong to several units
		if len(headings) == 0 || strings.HasSuffix(above, "\n\n") && (isShared || !seen[file]) {
			headings, seen[file] = append(headings, m), true
		}
	}
	return headings
}

// readFile returns the unit in a file, or the units in the output of systemctl cat.
func readFile(f File, m Machine) (all []*unitFile, _ error) {
	text := string(textfile.Decode(f.Text))
	headings := findHeadings(text)
	isListing := len(headings) > 0 && strings.TrimSpace(text[:headings[0][0]]) == ""
	if isUnitName(f.Path) && (!isListing || len(headings) == 1) { // people copy the heading into their files
		u := &unitFile{name: path.Base(f.Path), path: f.Path}
		return []*unitFile{u}, cmp.Or(u.add(u.name, text), u.addDropIns(m))
	}
	if !isListing {
		return nil, fmt.Errorf("%s has no name of a unit; give a .service or .timer file, or the output of systemctl cat", quote(cmp.Or(f.Path, "standard input")))
	}

	for i, heading := range headings {
		end := len(text)
		if i+1 < len(headings) {
			end = headings[i+1][0]
		}
		file := text[heading[2]:heading[3]]
		switch {
		case isUnitName(file):
			all = append(all, &unitFile{name: path.Base(file), path: file})
		case path.Ext(file) != ".conf":
			return nil, fmt.Errorf("%s is neither a service nor a timer; leave it out", quote(path.Base(file)))
		case len(all) == 0:
			return nil, fmt.Errorf("%s is a drop-in without its unit; give the whole output of systemctl cat", quote(file))
		}

		u := all[len(all)-1]
		if instance := strings.TrimSuffix(path.Base(path.Dir(file)), ".d"); isUnitName(instance) && templateOf(instance) == u.name {
			u.name = instance // only the directory of a drop-in shows the instance
		}
		if err := u.add(path.Base(file), text[heading[0]:end]); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// addDropIns reads the drop-ins beside a unit's file. For an installed unit, it reads those of all directories of systemd.
func (u *unitFile) addDropIns(m Machine) error {
	dirs := []string{path.Dir(u.path)}
	if slices.Contains(unitDirs, dirs[0]) {
		dirs = unitDirs
	}

	found := map[string]string{}
	for _, dir := range dirs {
		for _, name := range []string{u.name, templateOf(u.name)} {
			for _, file := range m.glob(path.Join(escapeGlob(dir), escapeGlob(name)+".d", "*.conf")) {
				found[path.Base(file)] = cmp.Or(found[path.Base(file)], file)
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(found)) {
		text, err := m.readFile(found[name])
		if err != nil {
			return fmt.Errorf("read the drop-in %s: %w", quote(found[name]), err)
		}
		if err := u.add(name, string(textfile.Decode(text))); err != nil {
			return err
		}
	}
	return nil
}

func escapeGlob(s string) string {
	return strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`).Replace(s)
}

// add appends the settings of one file.
func (u *unitFile) add(file, text string) error {
	options, err := unit.DeserializeOptions(strings.NewReader(u.withoutIgnoredLines(file, text)))
	if errors.Is(err, unit.ErrLineTooLong) {
		return fmt.Errorf("%s: a line has more than %d bytes; break it with a backslash", quote(file), unit.SYSTEMD_LINE_MAX)
	} else if err != nil {
		return fmt.Errorf("%s: it is no unit file: %s", quote(file), textfile.Escaped(err.Error()))
	}

	for _, o := range options {
		if !utf8.ValidString(o.Section + o.Name + o.Value) {
			return fmt.Errorf("%s: the line %s= is not UTF-8; save the file as UTF-8", quote(file), textfile.Escaped(clip.Quoted(o.Name)))
		}
		u.settings = append(u.settings, setting{o.Section, o.Name, strings.TrimSpace(strings.ReplaceAll(o.Value, "\\\n", " "))})
	}
	if len(u.settings)+len(u.strays) > maxSettings {
		return fmt.Errorf("%s: it has more than %d settings; is it a unit file?", quote(u.name), maxSettings)
	}
	return nil
}

// withoutIgnoredLines removes the lines that systemd ignores and the library does not: comments within a continued line, and
// lines that are no setting. It records the latter.
func (u *unitFile) withoutIgnoredLines(file, text string) string {
	var out strings.Builder
	continued, inSection := false, false
	for i, line := range strings.Split(strings.ReplaceAll(text, "\r", "\n"), "\n") { // systemd also ends a line at a lone CR
		switch bare := strings.TrimSpace(line); {
		case strings.HasPrefix(bare, "#") || strings.HasPrefix(bare, ";"):
			continue
		case continued || bare == "":
		case strings.HasPrefix(bare, "["):
			inSection = true
		case !inSection || !strings.Contains(bare, "="):
			u.strays = append(u.strays, fmt.Sprintf("line %d of %s", i+1, file))
			continue
		}

		backslashes := len(line) - len(strings.TrimRight(line, `\`))
		if continued = backslashes%2 == 1; !continued && backslashes > 0 {
			line += " " // the library would take an escaped backslash for a continuation
		}
		out.WriteString(line + "\n")
	}
	return out.String()
}

// effective returns the settings that count, in their order. An empty value resets its key. Of most keys only the last value
// counts; isList names the others.
func (u *unitFile) effective(isList func(key string) bool) (list []setting) {
	for _, s := range u.settings {
		if s.value == "" && s.section != "Unit" || !isList(s.key) { // dependencies cannot be reset
			list = slices.DeleteFunc(list, func(o setting) bool { return o.section == s.section && o.key == s.key })
		}
		if s.value != "" || s.key == "CapabilityBoundingSet" { // there, it drops all capabilities
			list = append(list, s)
		}
	}
	return list
}

// last returns the value of a key of which only the last counts.
func (u *unitFile) last(section, key string) string {
	for _, s := range slices.Backward(u.settings) {
		if s.section == section && s.key == key {
			return s.value
		}
	}
	return ""
}

func (u *unitFile) serviceOfTimer() string {
	return cmp.Or(u.last("Timer", "Unit"), strings.TrimSuffix(u.name, ".timer")+".service")
}

// templateOf returns the template of an instance, such as web@.service for web@a.service. Another name stays.
func templateOf(name string) string {
	if prefix, _, ok := strings.Cut(name, "@"); ok {
		return prefix + "@" + path.Ext(name)
	}
	return name
}
