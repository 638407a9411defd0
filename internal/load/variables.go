package load

import (
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// Vars merges the variables from --var-file files and from --var NAME=VALUE arguments, in that order. A later value replaces
// an earlier one.
func Vars(files, assignments []string) (map[string]string, error) {
	vars := map[string]string{}
	for _, file := range files {
		src, err := readLimited(file)
		if err != nil {
			return nil, api.Invalidf("--var-file: %w", err)
		}
		if len(src) > intent.MaxSpec {
			return nil, api.Invalidf("--var-file %s: it has more than %d bytes; split it", textfile.QuoteArgForMessage(file), intent.MaxSpec)
		}
		values, err := hcl.ParseVars(file, src)
		if err != nil {
			return nil, api.Invalid(err)
		}
		maps.Copy(vars, values)
	}

	for _, word := range assignments {
		name, value, ok := strings.Cut(word, "=")
		if !ok || name == "" {
			return nil, api.Invalidf("--var %s: write NAME=VALUE", textfile.QuoteArgForMessage(word))
		}
		vars[name] = value
	}
	return vars, nil
}

// refuseVars returns an error if --var values were given. It is called for input that has no such variables.
func (l Loader) refuseVars() error {
	if len(l.Vars) == 0 {
		return nil
	}
	return api.Invalidf("--var is for HCL and Go programs; a Compose file takes its variables from the environment and from .env")
}

// addVariableValues adds the values that variables have put into a part of a Compose project, each with its variable's name.
func addVariableValues(namesByValue map[string]string, n *model.Node) {
	for _, part := range n.Parts {
		if part.Variable != "" {
			namesByValue[part.Text] = part.Variable
		}
	}
	for _, child := range slices.Concat(n.Items, n.Entries) {
		addVariableValues(namesByValue, child)
	}
}
