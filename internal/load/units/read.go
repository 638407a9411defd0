package units

import (
	"bytes"
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/shellquote"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// Limits of one conversion.
const (
	maxUnits    = 200
	maxSettings = 2000 // of one unit
)

var errTooManyUnits = fmt.Errorf("there are more than %d units; convert fewer units at once", maxUnits)

// unitFile is a unit with its drop-ins.
type unitFile struct {
	name     string
	path     string     // where it is installed, or was read from
	index    *unitIndex // where its timer or its service is looked up; nil for a unit of another machine
	settings []setting  // in the order in which systemd reads them
	remarks  []Note     // what the user must know about how it was read
	starts   string     // the unit that a timer starts

	canBeEnabled bool // [Install] names a unit that starts it
}

type setting struct{ section, key, value string }

func (u *unitFile) addRemark(format string, args ...any) {
	u.remarks = append(u.remarks, Note{Unit: u.name, Text: fmt.Sprintf(format, args...)})
}

var (
	sectionLine    = lazyregexp.New(`(?m)^[ \t]*\[(Unit|Service|Timer|Socket|Container|Kube|Pod)\][ \t]*$`)
	quadletSection = lazyregexp.New(`(?m)^[ \t]*\[(Container|Kube|Pod|Volume|Network|Image|Build)\][ \t]*$`)
	validUnitName  = lazyregexp.New(`^[\w:.\\-]+(@[\w:.\\@-]*)?\.` + unitTypes + `$`)
)

// IsUnit reports whether a file is a unit of systemd, by its name or its text. The output of systemctl cat counts too.
func IsUnit(name string, text []byte) bool {
	lines := decodeLines(text)
	return isUnitName(name) || sectionLine().MatchString(lines) || quadletSection().MatchString(lines) || checkListingIsWhole(lines) != nil
}

func isUnitName(name string) bool { return path.Ext(name) == ".service" || path.Ext(name) == ".timer" }

func otherTypeError(file string) error {
	return fmt.Errorf("%s is neither a service nor a timer; leave it out", quote(path.Base(file)))
}

func quadletError(file string) error {
	return fmt.Errorf("%s is a quadlet of Podman; declare an app with run { image = \"IMAGE\" }, or apply a Compose file", quote(path.Base(file)))
}

// reader collects the units of one conversion.
type reader struct {
	installed *unitIndex
	units     []*unitFile
}

// readUnits returns the services and timers in the files. It adds the service of each timer, and the enabled timer of each service.
func readUnits(files []File, m Machine) ([]*unitFile, error) {
	r := &reader{installed: newUnitIndex(m, unitDirs)}
	for _, f := range files {
		some, err := r.readFile(f)
		if err == nil {
			err = r.addUnits(some...)
		}
		if err != nil {
			return nil, err
		}
	}

	for _, u := range r.units {
		if err := r.addServiceOf(u); err != nil {
			return nil, err
		}
	}
	return r.units, r.addTimers()
}

// addUnits checks units and adds them. A unit may come twice, as under its name and its alias.
func (r *reader) addUnits(units ...*unitFile) error {
	for _, u := range units {
		if isTemplate(u.name) && path.Ext(u.name) == ".timer" { // checkKind refuses a service
			return fmt.Errorf("%s: %w", quote(u.name), u.templateError())
		}
		if err := cmp.Or(u.checkValues(), u.resolveService()); err != nil {
			return err
		}
		if had := r.unitNamed(u.name); had != nil && slices.Equal(had.settings, u.settings) {
			continue
		}
		if r.units = append(r.units, u); len(r.units) > maxUnits {
			return errTooManyUnits
		}
	}
	return nil
}

func (r *reader) unitNamed(name string) *unitFile {
	if i := slices.IndexFunc(r.units, func(u *unitFile) bool { return u.name == name }); i >= 0 {
		return r.units[i]
	}
	return nil
}

// templateError asks for an instance. The output of systemctl cat does not say which one was asked for.
func (u *unitFile) templateError() error {
	if u.index == nil || !slices.Equal(u.index.dirs, unitDirs) {
		return fmt.Errorf("it is a template; save it as %s, and convert that file", quote(withInstance(u.name, "INSTANCE")))
	}

	enabled := slices.DeleteFunc(u.index.enabledUnits(), func(name string) bool {
		return !strings.HasPrefix(name, strings.TrimSuffix(u.name, path.Ext(u.name))) || isTemplate(name)
	})
	if len(enabled) == 0 {
		enabled = []string{withInstance(u.name, "INSTANCE")}
	}
	return fmt.Errorf("it is a template; name the instances that you want: ganglion convert %s", textfile.Escaped(shellquote.Join(enabled...)))
}

// readFile returns the unit in a file, the units in the output of systemctl cat, or the installed unit that f names.
func (r *reader) readFile(f File) ([]*unitFile, error) {
	if f.Unit != "" {
		u, err := r.readInstalled(f.Unit)
		return []*unitFile{u}, err
	}
	source := quote(cmp.Or(f.Path, "standard input"))
	if len(f.Text) > MaxFile {
		return nil, fmt.Errorf("%s has more than 1 MiB; is it a unit file?", source)
	}

	text := decodeLines(f.Text)
	listed, err := splitListing(text)
	isInstalled := slices.Contains(unitDirs, path.Dir(f.Path))
	switch err := cmp.Or(checkListingIsWhole(text), err); {
	case isUnitName(f.Path) && (isInstalled || err == nil && len(listed) <= 1): // people copy the heading into their files
		u, err := r.readUnitFile(f)
		return []*unitFile{u}, err
	case err != nil:
		return nil, err
	case len(listed) > 0:
		return r.readListed(listed)
	case quadletSection().MatchString(text):
		return nil, quadletError(cmp.Or(f.Path, "standard input"))
	case validUnitName().MatchString(path.Base(f.Path)):
		return nil, otherTypeError(f.Path)
	}
	return nil, fmt.Errorf("%s has no name of a unit; give a .service or .timer file, or the output of systemctl cat", source)
}

// readListed reads the output of systemctl cat, which may come from another machine.
func (r *reader) readListed(files []listedFile) ([]*unitFile, error) {
	all, err := readListing(files)
	for _, u := range all {
		if _, file := r.installed.findUnit(u.name); file != "" {
			u.index = r.installed
		}
	}
	return all, err
}

// readInstalled returns a unit of this machine by its name. As for systemctl, the suffix .service may be left out.
func (r *reader) readInstalled(arg string) (*unitFile, error) {
	name := arg
	if !validUnitName().MatchString(name) {
		name += ".service"
	}
	if !isUnitName(name) {
		return nil, otherTypeError(name)
	}

	u, err := r.installed.readUnit(name)
	if err == nil && (u == nil || !validUnitName().MatchString(name)) {
		return nil, fmt.Errorf("%s is neither a file nor a unit of this machine; convert on the unit's host", quote(arg))
	}
	return u, err
}

// readUnitFile returns the unit in a file. If that unit is installed, it has all drop-ins that systemd finds. Otherwise it has
// those beside its file.
func (r *reader) readUnitFile(f File) (*unitFile, error) {
	m, dir, name := r.installed.machine, path.Dir(f.Path), path.Base(f.Path)
	mainName, file := r.installed.findUnit(name)
	inUse, _ := m.readUnitText(file) // nothing is in use if the unit is missing or masked
	isInUse := len(inUse) > 0 && bytes.Equal(inUse, f.Text)

	switch inUnitDir := slices.Contains(unitDirs, dir); {
	case inUnitDir && isInUse:
		return r.installed.readWithText(mainName, f.Path, f.Text)
	case inUnitDir && len(inUse) > 0:
		return nil, fmt.Errorf("%s is not in use, because %s hides it; run: ganglion convert %s", quote(f.Path), quote(file), textfile.Escaped(shellquote.Join(name)))
	case inUnitDir:
		return r.installed.readWithText(name, f.Path, f.Text)
	case isInUse: // a linked unit, or an unchanged copy
		return newUnitIndex(m, append(slices.Clone(unitDirs), dir)).readWithText(mainName, f.Path, f.Text)
	}

	u, err := newUnitIndex(m, []string{dir}).readWithText(name, f.Path, f.Text)
	if dropIns, _ := r.installed.dropInsOf(mainName); err == nil && file != "" && len(dropIns) > 0 {
		u.addRemark("this file differs from the installed unit, so these drop-ins are left out: %s", strings.Join(dropIns, ", "))
	}
	return u, err
}
