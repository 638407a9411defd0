package cli

import (
	"cmp"
	"encoding/json"
	"io"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/load"
)

// hiddenValue stands for the value of a field that is not printed.
type hiddenValue struct{}

func (hiddenValue) String() string { return "(hidden)" }

func (v hiddenValue) MarshalText() ([]byte, error) { return []byte(v.String()), nil }

// freeTextField matches the paths of the fields that pass text to a program or a server. They are hidden whatever they
// hold, because nothing says where a former value, or one of a Go program, has come from.
var freeTextField = lazyregexp.New(`^(run\.)?env\.|^run\.build\.|\]\.(args|headers)\.|` +
	`(^|\.)(command|args|before|restore|content|body|repository|local_repairs)$|^checks\[\d+\]\.path$`)

// minMaskedValue is the length of the shortest value that is masked in messages. Shorter ones occur by chance.
const minMaskedValue = 6

// valueFilter keeps the values of variables out of a command's output, which may be the log of a pipeline. A nil
// valueFilter hides nothing.
type valueFilter struct {
	replacer atomic.Pointer[strings.Replacer] // atomic because timers print progress
}

// addVerboseFlag adds the flag that asks for the values which hideValues hides.
func addVerboseFlag(cmd *cobra.Command, verbose *bool) {
	cmd.Flags().BoolVar(verbose, "verbose", false, "print every field with its value, also of env, commands and variables")
}

// hideValues makes the command hide free text in changes, and mask the values of variables on standard error.
func (c *cli) hideValues() {
	c.values = &valueFilter{}
	c.values.setMasks(namesByValue(c.vars))
	c.errs = maskingWriter{c.errs, c.values}
	if c.progressLog != nil {
		c.progressLog.out = c.errs
	}
}

var quotedText = lazyregexp.New(`"((?:[^"\\]|\\.)*)"`)

// namesByValue inverts variables. The strings in a list or a map of HCL count as values too.
func namesByValue(vars map[string]string) map[string]string {
	names := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(vars)) {
		names[vars[name]] = name
		for _, quoted := range quotedText().FindAllStringSubmatch(vars[name], -1) {
			names[quoted[1]] = name
		}
	}
	return names
}

// maskVariablesOf masks the values of the variables that a declaration uses. Values in the names and addresses of its apps
// stay, because messages and advice need them.
func (c *cli) maskVariablesOf(d client.Declaration) {
	if c.values == nil {
		return
	}
	names := namesByValue(c.vars)
	if d.Project != nil {
		maps.Copy(names, d.Project.Variables)
	} else if load.IsGoProgram(d.Path) { // it may have read any variable of the environment
		declared := jsonText(d.Intents)
		for _, variable := range os.Environ() {
			if name, value, _ := strings.Cut(variable, "="); strings.Contains(declared, jsonText(value)) {
				names[value] = name
			}
		}
	}

	public := publicText(d)
	maps.DeleteFunc(names, func(value, _ string) bool { return strings.Contains(public, value) })
	c.values.setMasks(names)
}

// jsonText returns v as JSON, without the quotes of a string.
func jsonText(v any) string {
	b, _ := json.Marshal(v) // declarations and strings always marshal
	return strings.Trim(string(b), `"`)
}

// publicText returns the names by which users find a declaration's apps, images and data.
func publicText(d client.Declaration) string {
	names := []string{d.Set}
	for _, name := range d.Intents.Names() {
		names = append(names, name)
	}
	for _, app := range d.Intents.Apps {
		names = append(append(names, app.Run.Image, app.Place.Host), app.Place.Hosts...)
		for _, route := range app.Routes {
			names = append(names, route.Name+route.Path)
		}
		for name, port := range app.Ports {
			names = append(names, name, string(port.Publish))
		}
		for name, volume := range app.Volumes {
			names = append(names, name, volume.Path)
		}
		for path, mount := range app.Mounts {
			names = append(names, path, mount.Host)
		}
	}
	return strings.Join(names, "\x00")
}

// setMasks replaces the masked values. Each line of a value is masked, also in the escaped form of quoted text.
func (f *valueFilter) setMasks(namesByValue map[string]string) {
	masks := map[string]string{}
	for _, value := range slices.Sorted(maps.Keys(namesByValue)) {
		for line := range strings.Lines(value) {
			if line = strings.TrimSpace(line); len(line) >= minMaskedValue {
				mask, quoted := "[variable "+namesByValue[value]+"]", strconv.Quote(line)
				masks[line], masks[quoted[1:len(quoted)-1]] = mask, mask
			}
		}
	}

	var pairs []string
	longestFirst := func(a, b string) int { return cmp.Compare(len(b), len(a)) } // a value may begin with another
	for _, text := range slices.SortedFunc(maps.Keys(masks), longestFirst) {
		pairs = append(pairs, text, masks[text])
	}
	f.replacer.Store(strings.NewReplacer(pairs...))
}

// mask replaces the values of variables in text by their names.
func (f *valueFilter) mask(text string) string {
	if f == nil {
		return text
	}
	return f.replacer.Load().Replace(text)
}

// hideInChanges returns the changes with a hiddenValue for each value that may have come from a variable.
func (f *valueFilter) hideInChanges(changes []intent.Change) []intent.Change {
	if f == nil {
		return changes
	}
	changes = slices.Clone(changes)
	for i, ch := range changes {
		changes[i].Fields = slices.Clone(ch.Fields)
		for j, field := range ch.Fields {
			text := fieldValueText(field.From) + fieldValueText(field.To)
			if freeTextField().MatchString(field.Path) || strings.Contains(text, "://") || f.mask(text) != text {
				changes[i].Fields[j].From, changes[i].Fields[j].To = hideUnlessAbsent(field.From), hideUnlessAbsent(field.To)
			}
		}
	}
	return changes
}

func hideUnlessAbsent(v any) any {
	if v == nil {
		return nil
	}
	return hiddenValue{}
}

// maskingWriter masks the values of variables in each write.
type maskingWriter struct {
	w      io.Writer
	values *valueFilter
}

func (m maskingWriter) Write(p []byte) (int, error) {
	if _, err := io.WriteString(m.w, m.values.mask(string(p))); err != nil {
		return 0, err
	}
	return len(p), nil
}
