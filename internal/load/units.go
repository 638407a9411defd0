package load

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/load/units"
)

// WriteAsHCL converts units of systemd, and writes them as HCL. It passes any other input to WriteComposeAsHCL.
func (l Loader) WriteAsHCL(out io.Writer, path string, showPasswords bool) error {
	otherFlags := l.Project
	otherFlags.Accept = nil
	first, err := l.readUnitFile(path)
	if path == "-" {
		l.Stdin = bytes.NewReader(first.Text)
	}
	switch {
	case path == "-" && err == nil && len(bytes.TrimSpace(first.Text)) == 0:
		return api.Invalidf("convert: standard input is empty; give it the output of systemctl cat UNIT")
	case errors.Is(err, fs.ErrNotExist) && !HasComposeFileName(path):
		return api.Invalidf("convert: %w; for an installed unit, give only its name", err)
	case first.Unit == "" && (IsDir(path) || !units.IsUnit(path, first.Text) || isCompose(first.Text)):
		return l.WriteComposeAsHCL(out, path, showPasswords)
	case l.Project.Name != "":
		return api.Invalidf("convert: --project-name is for Compose projects; leave it out")
	case otherFlags.firstSetFlag() != "":
		return api.Invalidf("convert: %s is for Compose projects; leave it out", otherFlags.firstSetFlag())
	}

	files := []units.File{first}
	for i := 0; i < len(l.Project.Files) && err == nil; i++ {
		var next units.File
		next, err = l.readUnitFile(l.Project.Files[i])
		files = append(files, next)
	}
	machine, member := units.ThisMachine(), l.MemberName()
	machine.Name = cmp.Or(member, machine.Name)
	var result units.Result
	if err == nil {
		result, err = units.Convert(files, machine, showPasswords)
	}
	if err != nil {
		return api.Invalidf("convert: %w", err)
	}

	for _, note := range result.Notes {
		l.Note(note.String())
	}
	if member == "" && slices.ContainsFunc(result.Apps, func(app intent.App) bool { return app.Place.Host != "" }) {
		l.Note("no agent of this machine has answered, so place.host is the hostname " + machine.Name + "; compare it with ganglion hosts")
	}
	if err := refuseUnacceptedRisks(result.Risks(), l.Project.Accept); err != nil {
		return err
	}
	if _, err := out.Write(result.HCL); err != nil {
		return fmt.Errorf("convert: %w", err)
	}
	return nil
}

// refuseUnacceptedRisks returns the refusal of a conversion, or nil. accept has the values of --accept.
func refuseUnacceptedRisks(risks []api.Risk, accept []string) error {
	var kinds []api.RiskKind
	for _, word := range accept {
		kinds = append(kinds, api.RiskKind(word))
	}
	if err := api.CheckAccept(kinds); err != nil {
		return err
	}
	return api.Refusal("convert", api.Accepting(risks, kinds, false))
}

// readUnitFile reads a file up to one byte over the limit of a unit, so that the converter can detect excess. A name that
// no file has stands for an installed unit.
func (l Loader) readUnitFile(path string) (f units.File, err error) {
	if path == "-" {
		f.Text, err = io.ReadAll(io.LimitReader(l.Stdin, units.MaxFile+1))
		return f, err
	}
	if f.Text, err = readUpTo(path, units.MaxFile+1); err == nil {
		f.Path, err = filepath.Abs(path)
	} else if errors.Is(err, fs.ErrNotExist) && filepath.Base(path) == path && !HasComposeFileName(path) {
		return units.File{Unit: path}, nil
	}
	return f, err
}

// unitFileError returns the error for a unit of systemd that was given as a declaration.
func unitFileError(path string) error {
	arg := textfile.QuoteArgForMessage(path)
	return api.Invalidf("read intents %s: it is a unit of systemd; turn it into HCL first: ganglion convert %[1]s > apps.hcl", arg)
}
