package intent

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// checkHostAndAppNames validates the names of hosts and apps in p. app is the name of the app that p belongs to.
func (p Place) checkHostAndAppNames(f field, app string) {
	names := func(f field, list []string, maxCount int, check func(string) error) {
		if len(list) > maxCount {
			f.fail("%d names; at most %d are allowed", len(list), maxCount)
			return
		}
		for i, name := range list {
			if err := check(name); err != nil {
				f.item(i).fail("%v", err)
			} else if slices.Contains(list[:i], name) {
				f.item(i).fail("%s is named twice", syntax.Quote(name))
			}
		}
	}

	if p.Host != "" {
		f.at("host").failIf(syntax.CheckName(p.Host))
		if len(p.Hosts) > 0 {
			f.at("hosts").fail("host is set too; write only one of the two")
		}
	}
	names(f.at("hosts"), p.Hosts, maxPlaceHosts, syntax.CheckName)
	names(f.at("holders"), p.Holders, maxPlaceHosts, syntax.CheckName)
	names(f.at("avoid"), p.Avoid, maxRules, syntax.CheckQualifiedName)
	names(f.at("with"), p.With, maxRules, syntax.CheckQualifiedName)

	if i := slices.Index(p.With, app); i >= 0 {
		f.at("with").item(i).fail("an app cannot name itself; name the other apps of its group")
	}
	if i := slices.Index(p.Avoid, app); i >= 0 {
		f.at("avoid").item(i).fail("an app cannot avoid itself; its copies spread over hosts by default, and per_host gives each host one")
	}
}
