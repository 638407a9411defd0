package hcl

import (
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/ganglion-mesh/ganglion/intent"
)

// renamableBlocks lists the block types that may take their name from a name attribute with a variable, because HCL
// allows no variable in a label.
var renamableBlocks = []string{"app", "reflex", "sense", "backup_target", "notify", "host", "secret", "route"}

// renameBlocks handles computed names, as in app "web" { name = "web-${var.env}" }. It replaces the block's label with the
// computed name. The mapping is saved in f.renamed, so that references to the label can be updated later.
func (f filler) renameBlocks(body *hclsyntax.Body) {
	for _, b := range body.Blocks {
		a := b.Body.Attributes["name"]
		// A constant name belongs in the label; leave it for the decoder to reject.
		if a == nil || len(b.Labels) != 1 || !slices.Contains(renamableBlocks, b.Type) || !usesNamedValue(a.Expr) {
			continue
		}

		delete(b.Body.Attributes, "name")
		name, ok := f.scalarText(f.fill(a.Expr))
		if _, twice := f.renamed[b.Type][b.Labels[0]]; twice {
			f.addf(b.LabelRanges[0], "a second %s block has the label %s; choose another label", b.Type, quoteForMessage(b.Labels[0]))
		} else if ok {
			names := f.renamed[b.Type]
			put(&names, b.Labels[0], name)
			f.renamed[b.Type], b.Labels[0], b.LabelRanges[0] = names, name, a.Expr.Range()
		}
	}
}

// renamePlaceholder updates the name of a placeholder that refers to an app or a secret with a computed name. For example,
// app.web.http may become app.web-staging.http.
func (f filler) renamePlaceholder(placeholder string) string {
	steps := strings.Split(placeholder, ".")
	if len(steps) > 1 {
		if name, ok := f.renamed[steps[0]][steps[1]]; ok {
			steps[1] = name
		}
	}
	return strings.Join(steps, ".")
}

// renamePart is like renamePlaceholder, for a part of a quoted string.
func (f filler) renamePart(part hclsyntax.Expression) {
	if e, ok := part.(*hclsyntax.ScopeTraversalExpr); ok {
		name := f.traversalText(e.Traversal)
		if renamed := f.renamePlaceholder(name); renamed != name {
			e.Traversal = hcl.Traversal{hcl.TraverseRoot{Name: renamed, SrcRange: e.SrcRange}}
		}
	}
}

// replaceAppLabels updates references to apps whose names are computed from variables. For example, after = ["db"] may
// become after = ["db-staging"]. The map leads from each block label to the computed name.
func replaceAppLabels(a *intent.App, nameByLabel map[string]string) {
	if len(nameByLabel) == 0 {
		return
	}
	resolve := func(s string) string {
		label, _, _ := strings.Cut(s, ":") // APP or APP:VOLUME
		if name, ok := nameByLabel[label]; ok {
			return name + s[len(label):]
		}
		return s
	}
	a.After, a.Place.With, a.Place.Avoid = mapStrings(a.After, resolve), mapStrings(a.Place.With, resolve), mapStrings(a.Place.Avoid, resolve)
	if app := a.Run.NetworkApp(); app != "" {
		a.Run.Network = intent.NetworkOfApp + resolve(app)
	}
	for name, v := range a.Volumes {
		v.From = resolve(v.From)
		a.Volumes[name] = v
	}
}

// put sets a key of a map, and makes the map if it is nil.
func put[V any](m *map[string]V, key string, v V) {
	if *m == nil {
		*m = map[string]V{}
	}
	(*m)[key] = v
}
