package main

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// namesZip reports whether the command or the environment of an app names the file of its
// package, as in java -jar shop.jar. A zip is then not unpacked. An app that runs the content,
// as with java -cp ., keeps its digest.
func namesZip(app intent.App, name string) bool {
	if filepath.Ext(name) == "" {
		return false
	}
	texts := slices.AppendSeq(slices.Clone(app.Run.Command), maps.Values(app.Run.Env))
	return slices.ContainsFunc(texts, func(text string) bool {
		words := strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(" \t\n\"':;=", r) })
		return slices.ContainsFunc(append(words, text), func(word string) bool { return filepath.Clean(word) == name })
	})
}
