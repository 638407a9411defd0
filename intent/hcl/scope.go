package hcl

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// scope holds the variables, locals and computed names that all files of one input share.
type scope struct {
	vars       *variables
	locals     map[string]*local
	localAt    map[string]hcl.Range
	evaluating []string                     // the locals whose evaluation is under way, outermost first
	renamed    map[string]map[string]string // the name of each renamed block, by its type and label
	bytesLeft  int                          // how many more bytes the uses of variables and locals may add
	failures   int                          // how many expressions have no value
}

func newScope(given map[string]string) *scope {
	return &scope{
		vars: newVariables(given), locals: map[string]*local{}, localAt: map[string]hcl.Range{},
		renamed: map[string]map[string]string{}, bytesLeft: maxFile,
	}
}

// local is one attribute of a locals block.
type local struct {
	file      *sourceFile
	expr      hclsyntax.Expression
	evaluated bool
	value     cty.Value // unknown if the evaluation failed
}

// declareLocals records the attributes of a file's locals blocks.
func (s *scope) declareLocals(f parsedFile) {
	for _, b := range f.body.Blocks {
		if b.Type != "locals" {
			continue
		}
		for _, inner := range b.Body.Blocks {
			f.addf(inner.TypeRange, "locals has only lines such as NAME = VALUE; for a map, write %s = { … }", inner.Type)
		}
		for _, a := range slices.SortedFunc(maps.Values(b.Body.Attributes), func(a, b *hclsyntax.Attribute) int {
			return cmp.Compare(a.SrcRange.Start.Byte, b.SrcRange.Start.Byte)
		}) {
			if claimName(f.sourceFile, s.localAt, "local", a.Name, a.NameRange); s.locals[a.Name] == nil {
				s.locals[a.Name] = &local{file: f.sourceFile, expr: a.Expr}
			}
		}
	}
}

// evaluateLocals evaluates all locals, so that a mistake is also found in one that nothing uses.
func (s *scope) evaluateLocals() {
	for _, name := range slices.Sorted(maps.Keys(s.locals)) {
		s.localValue(name)
	}
}

func (s *scope) localValue(name string) cty.Value {
	l := s.locals[name]
	if !l.evaluated {
		s.evaluating = append(s.evaluating, name)
		l.value, l.evaluated = filler{l.file, s}.evaluate(l.expr), true
		s.evaluating = s.evaluating[:len(s.evaluating)-1]
	}
	return l.value
}

// lookUp returns the value of var.NAME or local.NAME. It is unknown if its declaration has a problem of its own.
func (s *scope) lookUp(root, name string, at hcl.Range) (cty.Value, hcl.Diagnostics) {
	if root == "var" {
		if _, declared := s.vars.declared[name]; !declared {
			return cty.DynamicVal, refusef(at, "var.%s: %s", name, undeclaredMessage(name, slices.Sorted(maps.Keys(s.vars.declared))))
		}
		if v, ok := s.vars.values[name]; ok {
			return v, nil
		}
		return cty.DynamicVal, nil
	}

	switch first := slices.Index(s.evaluating, name); {
	case s.locals[name] == nil:
		advice := "add locals { " + name + " = … }"
		if near := syntax.Nearest(name, slices.Sorted(maps.Keys(s.locals))); near != "" {
			advice = "did you mean " + quoteForMessage(near) + "?"
		}
		return cty.DynamicVal, refusef(at, "local.%s: no such local is declared; %s", name, advice)
	case first >= 0:
		return cty.DynamicVal, refusef(at, "local.%s depends on itself: %s uses %[1]s; remove one of these uses", name, strings.Join(s.evaluating[first:], " uses "))
	case len(s.evaluating) >= maxLocalChain:
		return cty.DynamicVal, refusef(at, "more than %d locals use each other in a row; use fewer", maxLocalChain)
	}
	return s.localValue(name), nil
}

func isNamedValueRoot(name string) bool { return name == "var" || name == "local" }

// namedValue splits a traversal that begins with var.NAME or local.NAME.
func namedValue(t hcl.Traversal) (root, name string, ok bool) {
	if len(t) < 2 || !isNamedValueRoot(t.RootName()) {
		return "", "", false
	}
	step, ok := t[1].(hcl.TraverseAttr)
	return t.RootName(), step.Name, ok
}

// usesNamedValue reports whether an expression uses a variable or a local.
func usesNamedValue(e hclsyntax.Expression) bool {
	return slices.ContainsFunc(e.Variables(), func(t hcl.Traversal) bool {
		_, _, ok := namedValue(t)
		return ok
	})
}
