package hcl

import (
	"strings"

	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// HCL reads a slash as a division. So the placeholder ${app.prod/db.pg} is written ${app["prod/db"].pg} in a file.

// qualifiedKey returns the key of an index such as ["prod/db"]. ok is false for any other key.
func qualifiedKey(key cty.Value) (name string, ok bool) {
	if key.IsNull() || key.Type() != cty.String {
		return "", false
	}
	name = key.AsString()
	return name, strings.Contains(name, "/") && syntax.CheckQualifiedName(name) == nil
}

// checkQualifiedPlaceholder refuses a placeholder that has PROJECT/NAME without brackets. tokens begins with the "${".
func (f *sourceFile) checkQualifiedPlaceholder(tokens hclsyntax.Tokens) bool {
	name, _, _ := strings.Cut(string(f.src[tokens[0].Range.End.Byte:min(len(f.src), tokens[0].Range.End.Byte+syntax.MaxText)]), "}")
	if !strings.Contains(name, "/") || syntax.CheckPlaceholder(name) != nil {
		return true
	}
	f.addf(tokens[1].Range, "a name with a slash stands in brackets; write ${%s}", bracketQualifiedName(name))
	return false
}

// bracketQualifiedName turns app.prod/db.pg into app["prod/db"].pg.
func bracketQualifiedName(placeholder string) string {
	root, rest, _ := strings.Cut(placeholder, ".")
	name, _, _ := strings.Cut(rest, ".")
	return root + `["` + name + `"]` + rest[len(name):]
}
