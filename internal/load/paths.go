package load

import (
	"path/filepath"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

var formNames = map[string]string{sourceHCL: "HCL", sourceGo: "a Go program", sourceYAML: "Compose"}

// refuseMixedForms returns an error unless the paths can be read as one input: all as HCL, or all as Compose.
func refuseMixedForms(first string, more []string) error {
	if len(more) == 0 || first == "-" {
		return nil
	}
	want, err := detectSourceKind(first)
	if err != nil {
		return api.Invalid(err)
	}

	for _, path := range more {
		got, err := detectSourceKind(path)
		switch {
		case want == sourceYAML && filepath.Ext(path) != ".hcl" && !IsDir(path): // a later Compose file may have any name
		case err != nil:
			return api.Invalid(err)
		case got != want || got == sourceGo:
			return api.Invalidf("read intents: %s is %s, and %s is %s; name only HCL, only Compose files, or one Go program",
				textfile.QuoteArgForMessage(first), formNames[want], textfile.QuoteArgForMessage(path), formNames[got])
		}
	}
	return nil
}
