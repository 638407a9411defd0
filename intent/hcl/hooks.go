package hcl

import (
	"cmp"
	"reflect"
	"strconv"
	"strings"

	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// hook is a custom reader and writer for an attribute that needs more than its Go type implies. Both functions get the
// struct that has the attribute. read is called only if the file has the attribute. Either may be nil.
type hook struct {
	read  func(*block, reflect.Value)
	write func(blockWriter, reflect.Value)
}

type hookKey struct {
	of  reflect.Type
	key string
}

func newAttributeHook[T any](key string, read func(*block, *T), write func(blockWriter, T)) func(map[hookKey]hook) {
	var h hook
	if read != nil {
		h.read = func(b *block, v reflect.Value) { read(b, v.Addr().Interface().(*T)) }
	}
	if write != nil {
		h.write = func(s blockWriter, v reflect.Value) { write(s, v.Interface().(T)) }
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
	newAttributeHook("schedule", func(b *block, a *intent.App) {
		b.decodeString("schedule", &a.Schedule)
		a.Schedule = normalizeDurationAfter("@every ", a.Schedule)
		// An empty schedule would turn a job into an app that is restarted for ever.
		b.refuseEmpty("schedule", a.Schedule == "", `write when the job runs, as in "0 3 * * *", or leave it out`)
	}, nil),
	newAttributeHook("expose", func(b *block, r *intent.Run) {
		var expose bool
		r.NoExpose = b.decodeBool("expose", &expose) && !expose
	}, func(s blockWriter, r intent.Run) {
		if r.NoExpose {
			s.body.SetAttributeValue("expose", cty.False)
		}
	}),
	newAttributeHook("context", nil, func(s blockWriter, b intent.Build) { s.writeString("context", cmp.Or(b.Context, ".")) }),
	newAttributeHook("hosts", func(b *block, p *intent.Place) {
		b.decodeStrings("hosts", &p.Hosts)
		b.refuseEmpty("hosts", len(p.Hosts) == 0, "name a host, or leave it out to allow every host")
	}, nil),
	newAttributeHook("status", func(b *block, c *intent.Check) { b.decodeStatusCodes("status", &c.Status) },
		func(s blockWriter, c intent.Check) { s.writeStatusCodes("status", c.Status) }),
	newAttributeHook("limit", func(b *block, r *intent.Restart) {
		b.decodeInt("limit", &r.Limit, false)
		r.Never = r.Limit == 0
	}, func(s blockWriter, r intent.Restart) {
		if s.writeInt("limit", r.Limit); r.Never {
			s.body.SetAttributeValue("limit", cty.Zero)
		}
	}),
	newAttributeHook("max_error_rate", func(b *block, u *intent.Update) { b.decodeRatio("max_error_rate", &u.MaxErrorRate) }, writeMaxErrorRate),
	newAttributeHook("limit", func(b *block, r *intent.Reflex) {
		b.decodeString("limit", &r.Limit)
		r.Limit = normalizeDurationAfter("/", r.Limit)
	}, nil),
	newAttributeHook("act", (*block).decodeActions, blockWriter.writeActions),
	newAttributeHook("hosts", func(b *block, in *intent.Ingress) {
		b.decodeStrings("hosts", &in.Hosts)
		b.refuseEmpty("hosts", len(in.Hosts) == 0, "name a host, or leave it out for every host")
	}, nil),
	newAttributeHook("clients", func(b *block, r *intent.Route) { r.Clients = b.decodeClients() },
		func(s blockWriter, r intent.Route) { s.writeClients(r.Clients) }),
	newAttributeHook("clients", func(b *block, p *intent.Port) { p.Clients = b.decodeClients() },
		func(s blockWriter, p intent.Port) { s.writeClients(p.Clients) }),
	newAttributeHook("body", func(b *block, n *intent.Notify) {
		b.checkPlaceholder = syntax.CheckNotifyPlaceholder
		b.decodeString("body", &n.Body)
		b.checkPlaceholder = nil
	}, nil),
)

func (b *block) decodeClients() intent.Clients {
	var list []string
	b.decodeStrings("clients", &list)
	clients := intent.Clients(strings.Join(list, " "))
	b.refuseEmpty("clients", clients == "", "name a network, or leave it out")
	return clients
}

func (s blockWriter) writeClients(clients intent.Clients) {
	s.writeList("clients", strings.Fields(string(clients)))
}

func (b *block) refuseEmpty(name string, empty bool, advice string) {
	if empty && !b.hasFailed() {
		b.addf(b.attrs[name].Expr.Range(), "%s is empty; %s", name, advice)
	}
}

// decodeRatio decodes a number such as 0.05, or a percentage such as "5%". It refuses 0, which would stand for the default,
// and a bare 1, which may be meant as "1%".
func (b *block) decodeRatio(name string, into *float64) {
	a := b.attrs[name]
	if a == nil {
		return
	}
	s, ok := b.scalarText(a.Expr.(hclsyntax.Expression))
	if !ok {
		return
	}

	number, percent := strings.CutSuffix(s, "%")
	if number = strings.TrimSpace(number); percent {
		number += "e-2" // dividing the parsed number by 100 would add a rounding error
	}
	v, err := strconv.ParseFloat(number, 64)
	if err != nil || v == 0 {
		b.addf(a.Expr.Range(), "%s: %s is not a share above 0, such as 0.05 or \"5%%\"", name, quoteForMessage(s))
	}
	if v == 1 && !percent {
		b.addf(a.Expr.Range(), `%s: 1 is ambiguous; write "1%%" for one request in a hundred, or "100%%" for no limit`, name)
	}
	*into = v
}

func writeMaxErrorRate(s blockWriter, u intent.Update) {
	if u.IgnoresErrors() {
		s.body.SetAttributeValue("max_error_rate", cty.StringVal("100%"))
	} else if u.MaxErrorRate != 0 {
		s.body.SetAttributeValue("max_error_rate", cty.NumberFloatVal(u.MaxErrorRate))
	}
}
