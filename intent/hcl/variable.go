package hcl

import (
	"fmt"
	"maps"
	"slices"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"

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
	text  string // the value of a scalar, or the HCL source text of a list or a map
	value cty.Value
}

func newScalar(kind valueKind, text string) variableValue {
	switch kind {
	case kindNumber:
		return variableValue{kind, text, numberAsWritten(text)}
	case kindBool:
		return variableValue{kind, text, cty.BoolVal(text == "true")}
	}
	return variableValue{kind, text, cty.StringVal(encodeText(text))}
}

// variables holds the variables of all files of a declaration.
type variables struct {
	given    map[string]string
	declared map[string]hcl.Range
	values   map[string]cty.Value // values by variable name; a variable with an error has no entry
}

func newVariables(given map[string]string) *variables {
	return &variables{given: given, declared: map[string]hcl.Range{}, values: map[string]cty.Value{}}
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
			vs.values[b.name] = other.value
		} else {
			b.addf(b.label, "variable %s takes %s, like its default, and has got %s", b.name, v.kind, quoteForMessage(text))
		}
	case fallback == nil:
		b.addf(b.label, "variable %s has no value; pass --var %[1]s=VALUE, or write a default", b.name)
	default:
		vs.values[b.name] = v.value
	}
}

// parseVarFlagValue parses the text of a --var as a value of this kind. Only a list or a map is parsed as HCL.
func parseVarFlagValue(kind valueKind, text string) (variableValue, bool) {
	switch v := newScalar(kind, text); kind {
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
		var items []cty.Value
		for _, item := range e.Exprs {
			items = append(items, f.plainScalar(item).value)
		}
		return variableValue{kindList, f.sourceText(e.Range()), cty.TupleVal(items)}
	case *hclsyntax.ObjectConsExpr:
		items := map[string]cty.Value{}
		for _, item := range e.Items {
			key := hcl.ExprAsKeyword(item.KeyExpr)
			if wrapped, ok := item.KeyExpr.(*hclsyntax.ObjectConsKeyExpr); ok && key == "" {
				key = f.plainText(wrapped.Wrapped)
			}
			if _, twice := items[encodeText(key)]; twice {
				f.addf(item.KeyExpr.Range(), "%s is set twice", quoteForMessage(key))
			}
			items[encodeText(key)] = f.plainScalar(item.ValueExpr).value
		}
		return variableValue{kindMap, f.sourceText(e.Range()), cty.ObjectVal(items)}
	}
	return f.plainScalar(e)
}

func (f *sourceFile) plainScalar(e hclsyntax.Expression) variableValue {
	kind := kindText
	switch e := e.(type) {
	case *hclsyntax.UnaryOpExpr:
		kind = kindNumber
	case *hclsyntax.LiteralValueExpr:
		if kind = kindNumber; e.Val.Type() == cty.Bool {
			kind = kindBool
		}
	}
	return newScalar(kind, f.plainText(e))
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
