package hcl

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// valueKind is the type of a variable, worded as messages show it.
type valueKind string

const (
	kindText   valueKind = "text"
	kindNumber valueKind = "a number"
	kindBool   valueKind = "true or false"
	kindList   valueKind = `a list such as ["a", "b"]`
	kindMap    valueKind = `a map such as { KEY = "value" }`
)

// variableValue is the value of a variable.
type variableValue struct {
	kind  valueKind
	text  string   // the value of a scalar, or the HCL source text of a list or a map
	keys  []string // the keys, if the value is a map
	items []string // the elements of a list, or the values of a map in the order of its keys
}

func (v variableValue) isScalar() bool { return v.kind != kindList && v.kind != kindMap }

// variables holds the variables of all files of a declaration.
type variables struct {
	given     map[string]string
	declared  map[string]hcl.Range
	values    map[string]variableValue // values by variable name; a variable with an error has no entry
	bytesLeft int                      // how many more bytes the uses of variables may add to the files
}

func newVariables(given map[string]string) *variables {
	return &variables{given: given, declared: map[string]hcl.Range{}, values: map[string]variableValue{}, bytesLeft: maxFile}
}

var (
	variableForm = lazyregexp.New(`^[A-Za-z][A-Za-z0-9_-]{0,62}$`)
	numberForm   = lazyregexp.New(`^-?[0-9]+(\.[0-9]+)?$`)
)

// declare reads a variable block.
func (vs *variables) declare(b topBlock) {
	b.readBody(b.body, []string{"default", "description"}, nil)
	b.decodeString("description", new(string))
	if claimName(b.sourceFile, vs.declared, "variable", b.name, b.label); !variableForm().MatchString(b.name) {
		b.addf(b.label, "%s is not the name of a variable; begin with a letter, and use letters, digits, '_' and '-'", quoteForMessage(b.name))
	}

	v, fallback := variableValue{kind: kindText}, b.attrs["default"]
	if fallback != nil {
		v = b.plainValue(fallback.Expr.(hclsyntax.Expression))
	}

	text, given := vs.given[b.name]
	switch {
	case b.hasFailed():
	case given:
		if other, ok := parseVarFlagValue(v.kind, text); ok {
			vs.values[b.name] = other
		} else {
			b.addf(b.label, "variable %s takes %s, like its default, and has got %s", b.name, v.kind, quoteForMessage(text))
		}
	case fallback == nil:
		b.addf(b.label, "variable %s has no value; pass --var %[1]s=VALUE, or write a default", b.name)
	default:
		vs.values[b.name] = v
	}
}

// parseVarFlagValue parses the text of a --var as a value of this kind. Only a list or a map is parsed as HCL.
func parseVarFlagValue(kind valueKind, text string) (variableValue, bool) {
	switch v := (variableValue{kind: kind, text: text}); kind {
	case kindText:
		return v, true
	case kindNumber:
		return v, numberForm().MatchString(text)
	case kindBool:
		return v, text == "true" || text == "false"
	}

	f := &sourceFile{src: []byte(text)}
	if len(text) > maxFile || !checkTokens(f, "") {
		return variableValue{}, false
	}
	e, diags := hclsyntax.ParseExpression(f.src, "", hcl.InitialPos)
	if diags.HasErrors() {
		return variableValue{}, false
	}
	v := f.plainValue(e)
	return v, v.kind == kind && len(f.problems) == 0
}

// plainValue reads the default of a variable, or a value in a file of variables. Neither may use placeholders or variables.
func (f *sourceFile) plainValue(e hclsyntax.Expression) variableValue {
	switch e := e.(type) {
	case *hclsyntax.TupleConsExpr:
		v := variableValue{kind: kindList, text: f.sourceText(e.Range())}
		for _, item := range e.Exprs {
			v.items = append(v.items, f.plainText(item))
		}
		return v
	case *hclsyntax.ObjectConsExpr:
		v := variableValue{kind: kindMap, text: f.sourceText(e.Range())}
		for _, item := range e.Items {
			key := hcl.ExprAsKeyword(item.KeyExpr)
			if wrapped, ok := item.KeyExpr.(*hclsyntax.ObjectConsKeyExpr); ok && key == "" {
				key = f.plainText(wrapped.Wrapped)
			}
			v.keys, v.items = append(v.keys, key), append(v.items, f.plainText(item.ValueExpr))
		}
		return v
	case *hclsyntax.UnaryOpExpr:
		return variableValue{kind: kindNumber, text: f.plainText(e)}
	case *hclsyntax.LiteralValueExpr:
		if e.Val.Type() == cty.Bool {
			return variableValue{kind: kindBool, text: f.plainText(e)}
		}
		return variableValue{kind: kindNumber, text: f.plainText(e)}
	}
	return variableValue{kind: kindText, text: f.plainText(e)}
}

// plainText is like scalarText, but refuses placeholders and variables. It returns the text itself, with no escapes.
func (f *sourceFile) plainText(e hclsyntax.Expression) string {
	if len(e.Variables()) > 0 {
		f.addf(e.Range(), "the value of a variable is plain: a string in quotes, with no placeholder and no other variable")
		return ""
	}
	s, _ := f.scalarText(e)
	return unescape(s)
}

// rejectUndeclaredValues refuses a value for a variable that no file declares.
func (vs *variables) rejectUndeclaredValues() error {
	known := slices.Sorted(maps.Keys(vs.declared))
	for _, name := range slices.Sorted(maps.Keys(vs.given)) {
		if !slices.Contains(known, name) {
			return fmt.Errorf("--var %s: %s", quoteForMessage(name), undeclaredMessage(name, known))
		}
	}
	return nil
}

func undeclaredMessage(name string, known []string) string {
	if near := syntax.Nearest(name, known); near != "" {
		return "no such variable is declared; did you mean " + quoteForMessage(near) + "?"
	}
	return "no such variable is declared; add variable " + quoteForMessage(name) + " {}"
}

// ParseVars reads a file with lines such as env = "staging", and returns values for Options.Vars.
// The error is an *Error.
func ParseVars(filename string, src []byte) (map[string]string, error) {
	f, out := &sourceFile{src: src}, map[string]string{}
	if body := parseSyntax(f, filename); body != nil {
		for _, b := range body.Blocks {
			f.addf(b.TypeRange, "a file of variables has only lines such as env = \"staging\"")
		}
		for name, a := range body.Attributes {
			out[name] = f.plainValue(a.Expr).text
		}
	}
	if err := f.sortedError(); err != nil {
		return nil, err
	}
	return out, nil
}

// variableTextExpr is a syntax node with a variable's text, which replaces a use of the variable. Nothing in it counts as a
// placeholder.
type variableTextExpr struct {
	*hclsyntax.LiteralValueExpr
	text string
}

// variableFiller replaces the uses of variables in the syntax tree of one file. The replacements keep the range of the
// use, so that problems are reported there.
type variableFiller struct {
	*sourceFile
	vars         *variables
	renamed      map[string]map[string]string // the name of each renamed block, by its type and label
	usedVariable bool                         // a variable was used since this field was last cleared
	hasUnfilled  bool                         // some use of a variable could not be filled
}

// renamableBlocks lists the block types that may take their name from a name attribute with a variable, because HCL
// allows no variable in a label.
var renamableBlocks = []string{"app", "reflex", "sense", "backup_target", "notify", "host", "secret", "route"}

// renameBlocks handles computed names, as in app "web" { name = "web-${var.env}" }. It replaces the block's label with the
// computed name. The mapping is saved in f.renamed, so that references to the label can be updated later.
func (f *variableFiller) renameBlocks(body *hclsyntax.Body) {
	for _, b := range body.Blocks {
		a := b.Body.Attributes["name"]
		if a == nil || len(b.Labels) != 1 || !slices.Contains(renamableBlocks, b.Type) {
			continue
		}

		f.usedVariable = false
		if a.Expr = f.fill(a.Expr); !f.usedVariable {
			continue // a constant name belongs in the label; leave it for the decoder to reject
		}

		delete(b.Body.Attributes, "name")
		name, ok := f.scalarText(a.Expr)
		if _, twice := f.renamed[b.Type][b.Labels[0]]; twice {
			f.addf(b.LabelRanges[0], "a second %s block has the label %s; choose another label", b.Type, quoteForMessage(b.Labels[0]))
		} else if ok {
			names := f.renamed[b.Type]
			put(&names, b.Labels[0], name)
			f.renamed[b.Type], b.Labels[0], b.LabelRanges[0] = names, name, a.Expr.Range()
		}
	}
}

// fillBody fills the variables into the attributes of a body, and of the blocks in it.
func (f *variableFiller) fillBody(body *hclsyntax.Body) {
	for _, name := range slices.Sorted(maps.Keys(body.Attributes)) {
		body.Attributes[name].Expr = f.fill(body.Attributes[name].Expr)
	}
	for _, b := range body.Blocks {
		if b.Type == "app" {
			delete(f.renamed, "secret") // secret and route labels are local to an app, so reset their mappings
			delete(f.renamed, "route")
			f.renameBlocks(b.Body)
		}
		if b.Type != "variable" {
			f.fillBody(b.Body)
		}
	}
}

func (f *variableFiller) fill(e hclsyntax.Expression) hclsyntax.Expression {
	switch e := e.(type) {
	case *hclsyntax.ScopeTraversalExpr:
		if v, ok := f.lookup(e); ok {
			return v.expression(e.Range())
		}
	case *hclsyntax.TemplateExpr:
		for i, part := range e.Parts {
			e.Parts[i] = f.fillPart(part)
		}
	case *hclsyntax.TemplateWrapExpr:
		e.Wrapped = f.fillPart(e.Wrapped)
	case *hclsyntax.TupleConsExpr:
		e.Exprs = f.fillList(e.Exprs)
	case *hclsyntax.FunctionCallExpr:
		e.Args = f.fillList(e.Args)
	case *hclsyntax.ObjectConsExpr:
		for i, item := range e.Items {
			if key, ok := item.KeyExpr.(*hclsyntax.ObjectConsKeyExpr); ok {
				key.Wrapped = f.fill(key.Wrapped)
			}
			e.Items[i].ValueExpr = f.fill(item.ValueExpr)
		}
	}
	return e
}

// fillList fills the variables into a list. A list variable is replaced by its items.
func (f *variableFiller) fillList(list []hclsyntax.Expression) (out []hclsyntax.Expression) {
	for _, e := range list {
		filled := f.fill(e)
		if items, ok := filled.(*hclsyntax.TupleConsExpr); ok && filled != e {
			out = append(out, items.Exprs...)
		} else {
			out = append(out, filled)
		}
	}
	return out
}

// fillPart substitutes a variable in one part of a quoted string. It also updates placeholders that refer to an app or a
// secret with a computed name. For example, ${app.web.http} may become ${app.web-staging.http}.
func (f *variableFiller) fillPart(part hclsyntax.Expression) hclsyntax.Expression {
	e, ok := part.(*hclsyntax.ScopeTraversalExpr)
	if !ok {
		return part
	}
	if v, ok := f.lookup(e); ok {
		if !v.isScalar() {
			f.addf(e.Range(), "%s is %s, and cannot stand in a string", f.traversalText(e.Traversal), v.kind)
		}
		return newVariableTextExpr(v.text, e.Range())
	}
	if step, ok := attributeAfterRoot(e); ok {
		if name, ok := f.renamed[e.Traversal.RootName()][step.Name]; ok {
			e.Traversal[1] = hcl.TraverseAttr{Name: name, SrcRange: step.SrcRange}
		}
	}
	return e
}

func attributeAfterRoot(e *hclsyntax.ScopeTraversalExpr) (step hcl.TraverseAttr, ok bool) {
	if len(e.Traversal) > 1 {
		step, ok = e.Traversal[1].(hcl.TraverseAttr)
	}
	return step, ok
}

// lookup returns the value of var.NAME. ok is false for any other name.
func (f *variableFiller) lookup(e *hclsyntax.ScopeTraversalExpr) (v variableValue, ok bool) {
	step, named := attributeAfterRoot(e)
	if !named || e.Traversal.RootName() != "var" {
		return v, false
	}

	f.usedVariable = true
	v, has := f.vars.values[step.Name]
	switch _, declared := f.vars.declared[step.Name]; {
	case len(e.Traversal) > 2:
		f.addf(e.Range(), "a variable is used as a whole: var.%s", step.Name)
	case !declared:
		f.addf(e.Range(), "var.%s: %s", step.Name, undeclaredMessage(step.Name, slices.Sorted(maps.Keys(f.vars.declared))))
	case !has || f.vars.bytesLeft < 0: // the invalid value or the exceeded size limit was already reported
	default:
		const node = 32 // overhead in bytes that each list or map item counts against the size limit
		if f.vars.bytesLeft -= len(v.text) + node*len(v.items); f.vars.bytesLeft >= 0 {
			return v, true
		}
		f.addf(e.Range(), "the variables add more than %d bytes; use shorter values, or fewer", maxFile)
	}
	f.hasUnfilled = true
	return variableValue{kind: kindText}, true
}

// expression returns v as an HCL syntax node with the given source range.
func (v variableValue) expression(at hcl.Range) hclsyntax.Expression {
	switch v.kind {
	case kindList:
		list := &hclsyntax.TupleConsExpr{SrcRange: at, OpenRange: at}
		for _, item := range v.items {
			list.Exprs = append(list.Exprs, newVariableTextExpr(item, at))
		}
		return list
	case kindMap:
		object := &hclsyntax.ObjectConsExpr{SrcRange: at, OpenRange: at}
		for i, key := range v.keys {
			object.Items = append(object.Items, hclsyntax.ObjectConsItem{
				KeyExpr: &hclsyntax.ObjectConsKeyExpr{Wrapped: newVariableTextExpr(key, at)}, ValueExpr: newVariableTextExpr(v.items[i], at),
			})
		}
		return object
	}
	if on, err := strconv.ParseBool(v.text); err == nil && v.text == strconv.FormatBool(on) {
		return &hclsyntax.LiteralValueExpr{Val: cty.BoolVal(on), SrcRange: at}
	}
	return newVariableTextExpr(v.text, at)
}

func newVariableTextExpr(text string, at hcl.Range) variableTextExpr {
	return variableTextExpr{&hclsyntax.LiteralValueExpr{Val: cty.StringVal(""), SrcRange: at}, text}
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
