package hcl

import (
	"cmp"
	"reflect"
	"strconv"
	"strings"

	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"

	"github.com/ganglion-mesh/ganglion/intent"
)

// hook reads or writes an attribute whose type does not say all about it. Both functions get the struct
// that has the attribute. read is called only if the attribute is written. Either may be nil.
type hook struct {
	read  func(*block, reflect.Value)
	write func(section, reflect.Value)
}

type hookKey struct {
	of  reflect.Type
	key string
}

func hookOf[T any](key string, read func(*block, *T), write func(section, T)) func(map[hookKey]hook) {
	var h hook
	if read != nil {
		h.read = func(b *block, v reflect.Value) { read(b, v.Addr().Interface().(*T)) }
	}
	if write != nil {
		h.write = func(s section, v reflect.Value) { write(s, v.Interface().(T)) }
	}
	return func(all map[hookKey]hook) { all[hookKey{reflect.TypeFor[T](), key}] = h }
}

func hookTable(list ...func(map[hookKey]hook)) map[hookKey]hook {
	all := map[hookKey]hook{}
	for _, add := range list {
		add(all)
	}
	return all
}

var hooks = hookTable(
	hookOf("schedule", func(b *block, a *intent.App) {
		b.str("schedule", &a.Schedule)
		a.Schedule = plainSpanAfter("@every ", a.Schedule)
		// It would turn a job into an app that is restarted for ever.
		b.refuseEmpty("schedule", a.Schedule == "", `write when the job runs, as in "0 3 * * *", or leave it out`)
	}, nil),
	hookOf("expose", func(b *block, r *intent.Run) {
		var expose bool
		r.NoExpose = b.boolean("expose", &expose) && !expose
	}, func(s section, r intent.Run) {
		if r.NoExpose {
			s.body.SetAttributeValue("expose", cty.False)
		}
	}),
	hookOf("context", nil, func(s section, b intent.Build) { s.text("context", cmp.Or(b.Context, ".")) }),
	hookOf("hosts", func(b *block, p *intent.Place) {
		b.strings("hosts", &p.Hosts)
		b.refuseEmpty("hosts", len(p.Hosts) == 0, "name a host, or leave it out to allow every host")
	}, nil),
	hookOf("status", func(b *block, c *intent.Check) { b.statusCodes("status", &c.Status) }, func(s section, c intent.Check) { s.statusCodes("status", c.Status) }),
	hookOf("limit", func(b *block, r *intent.Restart) {
		b.whole("limit", &r.Limit, false)
		r.Never = r.Limit == 0
	}, func(s section, r intent.Restart) {
		if s.whole("limit", r.Limit); r.Never {
			s.body.SetAttributeValue("limit", cty.Zero)
		}
	}),
	hookOf("max_error_rate", func(b *block, u *intent.Update) { b.share("max_error_rate", &u.MaxErrorRate) }, nil),
	hookOf("limit", func(b *block, r *intent.Reflex) {
		b.str("limit", &r.Limit)
		r.Limit = plainSpanAfter("/", r.Limit)
	}, nil),
	hookOf("act", func(b *block, r *intent.Reflex) {
		for i, e := range b.elements("act") {
			r.Act = append(r.Act, b.action(e, b.field("act")+"["+strconv.Itoa(i)+"]"))
		}
	}, func(s section, r intent.Reflex) {
		var acts []hclwrite.Tokens
		for _, a := range r.Act {
			acts = append(acts, call(a))
		}
		s.body.SetAttributeRaw("act", hclwrite.TokensForTuple(acts))
	}),
	hookOf("hosts", func(b *block, in *intent.Ingress) {
		b.strings("hosts", &in.Hosts)
		b.refuseEmpty("hosts", len(in.Hosts) == 0, "name a host, or leave it out for every host")
	}, nil),
	hookOf("clients", func(b *block, r *intent.Route) {
		var list []string
		b.strings("clients", &list)
		r.Clients = intent.Clients(strings.Join(list, " "))
		b.refuseEmpty("clients", r.Clients == "", "name a network, or leave it out to allow all clients")
	}, func(s section, r intent.Route) { s.list("clients", strings.Fields(string(r.Clients))) }),
	hookOf("body", func(b *block, n *intent.Notify) {
		b.placeholders = intent.CheckNotifyPlaceholder
		b.str("body", &n.Body)
		b.placeholders = nil
	}, nil),
)

func (b *block) refuseEmpty(name string, empty bool, advice string) {
	if empty && !b.failed() {
		b.addf(b.attrs[name].Expr.Range(), "%s is empty; %s", name, advice)
	}
}

// share decodes a number such as 0.05, or a percentage such as "5%". It refuses 0, which would
// turn a limit off.
func (b *block) share(name string, into *float64) {
	a := b.attrs[name]
	if a == nil {
		return
	}
	s, ok := b.scalar(a.Expr.(hclsyntax.Expression))
	if !ok {
		return
	}
	number, percent := strings.CutSuffix(s, "%")
	if number = strings.TrimSpace(number); percent {
		number += "e-2" // a division would round
	}
	v, err := strconv.ParseFloat(number, 64)
	if err != nil || v == 0 {
		b.addf(a.Expr.Range(), "%s: %s is not a share above 0, such as 0.05 or \"5%%\"", name, show(s))
	}
	*into = v
}
