package hcl

import (
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// positionalArgs maps an action to the names of the positional arguments that follow its target. An action that is not
// listed, such as run, takes any number of arguments, named "1", "2" and so on.
var positionalArgs = map[string][]string{
	"restart":    {},
	"stop":       {},
	"signal":     {"signal"},
	"throttle":   {"cpu"},
	"drain_self": {},
	"cordon":     {},
	"mute":       {},
	"evict":      {},
	"emit":       {"severity"},
	"webhook":    {},
	"claim":      {},
}

// decodeActions reads the list act. The actions of a nested list form one step.
func (b *block) decodeActions(r *intent.Reflex) {
	for _, element := range b.listElements("act") {
		step := []hclsyntax.Expression{element}
		if nested, ok := element.(*hclsyntax.TupleConsExpr); ok && len(nested.Exprs) > 0 {
			step = nested.Exprs
		}

		for i, call := range step {
			path := b.fieldPath("act") + "[" + strconv.Itoa(len(r.Act)) + "]"
			b.fieldRanges[path] = call.Range()
			action := b.decodeAction(call, path)
			action.WithPrevious = i > 0
			r.Act = append(r.Act, action)
		}
	}
}

// decodeAction reads a call such as signal("web", "SIGHUP") or throttle("web", { cpu = "50%" }). The first string is
// the target, further strings are positional arguments, and a final object holds named arguments.
func (b *block) decodeAction(e hclsyntax.Expression, path string) intent.Action {
	call, ok := e.(*hclsyntax.FunctionCallExpr)
	if !ok {
		b.addf(e.Range(), "want an action, as in restart(\"web\")")
		return intent.Action{}
	}

	act := intent.Action{Op: call.Name}
	if ops := intent.ActionOps(); !slices.Contains(ops, act.Op) {
		hint := "want one of " + strings.Join(ops, ", ")
		if near := syntax.Nearest(act.Op, ops); near != "" {
			hint = "did you mean " + near + "?"
		}
		b.addf(call.NameRange, "%s is not an action; %s", act.Op, hint)
		return act
	}
	b.fieldRanges[path+".op"] = call.NameRange

	words := 0
	for i, arg := range call.Args {
		if object, ok := arg.(*hclsyntax.ObjectConsExpr); ok && i == len(call.Args)-1 {
			if act.Op == "webhook" {
				b.checkPlaceholder = syntax.CheckBodyPlaceholder
			}
			b.decodeNamedArgs(&act, object, path+".args")
			b.checkPlaceholder = nil
			continue
		}
		s, ok := b.scalarText(arg)
		if !ok {
			return act
		}
		b.setPositionalArg(&act, words, s, arg.Range(), path)
		words++
	}
	return act
}

// setPositionalArg stores positional argument n of an action call. Argument 0 is the target.
func (b *block) setPositionalArg(act *intent.Action, n int, s string, at hcl.Range, path string) {
	if n == 0 {
		act.Target = s
		b.fieldRanges[path+".target"] = at
		return
	}

	names, known := positionalArgs[act.Op]
	name := strconv.Itoa(n)
	switch {
	case act.Op == "webhook":
		b.addf(at, "webhook takes an address and an object: webhook(\"https://…\", { text = %s })", quoteForMessage(s))
		return
	case known && n > len(names):
		b.addf(at, "%s takes no more than %d words", act.Op, len(names)+1)
		return
	case known:
		name = names[n-1]
	}

	if act.Args == nil {
		act.Args = make(map[string]string)
	}
	act.Args[name] = s
	b.fieldRanges[path+".args"] = at
}

func (b *block) decodeNamedArgs(act *intent.Action, object *hclsyntax.ObjectConsExpr, path string) {
	b.fieldRanges[path] = object.Range()
	for k, v := range b.decodeObject(object, path) {
		if _, twice := act.Args[k]; twice {
			b.addf(object.Range(), "%s is given twice", quoteForMessage(k))
			continue
		}
		if act.Args == nil {
			act.Args = make(map[string]string)
		}
		act.Args[k] = v
	}
}
