package client

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// mentionsPackageFileName reports whether an app's command or environment refers to the package file itself, as in "java
// -jar shop.jar". If so, the file must be shipped intact, although zip archives are normally unpacked.
func mentionsPackageFileName(app intent.App, name string) bool {
	if filepath.Ext(name) == "" {
		return false
	}
	texts := slices.AppendSeq(slices.Clone(app.Run.Command), maps.Values(app.Run.Env))
	return slices.ContainsFunc(texts, func(text string) bool {
		words := strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(" \t\n\"':;=", r) })
		return slices.ContainsFunc(append(words, text), func(word string) bool { return filepath.Clean(word) == name })
	})
}

// checkPackageContents refuses an app whose programs or working directory are not usable in its
// package. The error begins with the path of the field.
func checkPackageContents(app intent.App, l *artifact.LocalPackage) error {
	check := func(field string, command []string) error {
		if len(command) == 0 || filepath.IsAbs(command[0]) || !strings.Contains(command[0], "/") || strings.Contains(command[0], "${") {
			return nil
		}
		if err := l.CheckProgram(command[0]); err != nil {
			return fmt.Errorf("%s: %w", field, err)
		}
		return nil
	}
	if err := check("run.command", app.Run.Command); err != nil {
		return err
	}
	if err := check("run.before", app.Run.Before); err != nil {
		return err
	}
	for i, c := range app.Checks {
		if err := check(fmt.Sprintf("checks[%d].command", i), c.Command); err != nil {
			return err
		}
	}
	if dir := app.Run.Dir; !filepath.IsAbs(dir) {
		if err := l.CheckDir(dir); err != nil {
			return fmt.Errorf("run.dir: %w", err)
		}
	}
	return nil
}
