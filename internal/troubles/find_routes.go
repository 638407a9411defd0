package troubles

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// findNoIngress returns a finding if the mesh has routes but no host's ingress is ready. The advice for each host is in the
// notes that the host reports.
func (f troubleFinder) findNoIngress() []finding {
	hosts := slices.DeleteFunc(slices.Clone(f.input.Hosts), func(h api.Host) bool { return h.Ingress == nil })
	routed := slices.ContainsFunc(f.input.Apps, func(st topology.AppStatus) bool { return len(st.Routes) > 0 })
	if len(hosts) == 0 && len(f.input.Hosts) > 0 && routed {
		return []finding{{
			kind: NoIngress, detail: "no host is to run the ingress",
			remedy: newRemedy("Name a host of the mesh in hosts of the ingress block:", "show", state.IngressKey),
		}}
	}

	if len(hosts) == 0 || slices.ContainsFunc(hosts, func(h api.Host) bool { return h.Ingress.Ready || h.Ingress.Starts() }) {
		return nil
	}
	why := hosts[0].Ingress.Why
	alike := f.hostsWith(func(h api.Host) bool { return h.Ingress != nil && h.Ingress.Why == why })
	return []finding{
		{
			kind: NoIngress, detail: "no host's ingress is ready",
			why: phrase.FormatAsSentence(phrase.FormatHostList(alike) + ": " + why), suspects: hostRefs(alike...),
		},
	}
}

// findUnassignedFloatingIPs finds floating IP addresses that no host currently holds. Such addresses are declared by the
// ingress, or by an automation rule with claim().
func (f troubleFinder) findUnassignedFloatingIPs() (out []finding) {
	for _, a := range f.input.Mesh.Addresses {
		t := finding{kind: AddressUnheld, names: []string{a.Address}, detail: "the ingress", why: phrase.FormatAsSentence(a.Why)}
		if a.Rule != "" {
			t.detail = "reflex " + a.Rule
		}
		if a.Host == "" {
			out = append(out, t)
		}
	}
	return out
}

func (f troubleFinder) ingressAddress() string {
	if i := slices.IndexFunc(f.input.Mesh.Addresses, func(a api.MeshAddress) bool { return a.Rule == "" }); i >= 0 {
		return f.input.Mesh.Addresses[i].Address
	}
	return ""
}

// findFailingRequests returns a finding if most requests to a version of the app fail. It skips an app without a ready copy,
// which is reported as another trouble.
func (f troubleFinder) findFailingRequests(st topology.AppStatus) []finding {
	failing := st.Failing
	if failing == nil || st.Ready == 0 {
		return nil
	}

	t := finding{kind: RequestsFail, app: st.App, since: f.now.Add(-time.Duration(failing.Seconds) * time.Second)}
	t.why = fmt.Sprintf("%d of %d requests to version %s ", failing.Failed, failing.Requests, failing.Version)
	if failing.Hung*2 > failing.Failed {
		t.why += "got no answer"
	} else {
		t.why += "ended with status 5xx"
	}
	t.why += " at the ingress of " + phrase.List(failing.Hosts) + "."

	serving := 0
	for _, c := range st.Copies {
		if c.Ready && c.Version == failing.Version {
			serving++
		}
	}
	if 2*serving < st.Ready { // a canary: most users are served, so the trouble stays a warning
		t.since = f.now
	}

	if from := st.Rollout.From; from != "" && from != failing.Version && st.Rollout.Version == failing.Version {
		t.remedy = newRemedy("Read its output. If the last release is the cause:", "rollback", f.appOrProjectToRollBack(st))
	}
	return []finding{f.withDependencyCause(st, t)}
}

// findEjectedCopies finds the copies of an app that an ingress has ejected because their requests fail.
func (f troubleFinder) findEjectedCopies(st topology.AppStatus) []finding {
	t := finding{kind: CopyFails, app: st.App}
	for _, c := range st.Copies {
		if len(c.LeftOutBy) == 0 {
			continue
		}
		t.names, t.suspects = append(t.names, c.ID), append(t.suspects, resourceRef{host: c.Host})
		if t.copy == "" {
			t.copy = c.ID
			t.why = "At the ingress of " + phrase.List(c.LeftOutBy) + ", " + c.ID + " on " + c.Host + " has answered 5xx or nothing, and other copies work."
		}
	}
	if t.copy == "" {
		return nil
	}
	return []finding{t}
}

// findStaleAppCertificates reports an app that still uses a TLS certificate that has expired or soon will. The ingress has
// already renewed the certificate, but the app's secret has not been updated.
func (f troubleFinder) findStaleAppCertificates(st topology.AppStatus) []finding {
	t, first := finding{kind: AppCertificate, app: st.App, detail: "expires soon"}, int64(0)
	for _, r := range st.Routes {
		if r.AppUntil != 0 && !slices.Contains(t.names, r.Name) {
			t.names, first = append(t.names, r.Name), min(cmp.Or(first, r.AppUntil), r.AppUntil)
		}
	}
	if first == 0 {
		return nil
	}

	if first <= f.now.Unix() {
		t.detail = "has expired"
	}
	t.why = "The ingress has a new one. That of the app is valid until " + time.Unix(first, 0).UTC().Format(time.DateTime) + " UTC."
	return []finding{t}
}

// expiresSoon is the remaining validity below which a certificate that cannot be renewed is critical.
const expiresSoon = 7 * 24 * time.Hour

// findCertificateTroubles returns one finding for the app's DNS names that have no valid certificate, and one for those
// whose renewal fails. Each finding takes its reason from the name whose certificate expires first.
func (f troubleFinder) findCertificateTroubles(st topology.AppStatus) (out []finding) {
	for _, valid := range []bool{false, true} {
		var names []string
		var first topology.RouteStatus
		for _, r := range st.Routes {
			if r.Failing == 0 || r.Until > f.now.Unix() != valid || slices.Contains(names, r.Name) {
				continue
			}
			if names = append(names, r.Name); len(names) == 1 || r.Until < first.Until {
				first = r
			}
		}
		if len(names) == 0 {
			continue
		}

		t := finding{kind: NoCertificate, app: st.App, names: names, detail: first.Name, why: phrase.FormatAsSentence(first.Why)}
		if until := time.Unix(first.Until, 0).UTC(); valid {
			t.why = phrase.JoinSentences(t.why, "The present one of "+first.Name+" serves until "+until.Format(time.DateTime)+" UTC.")
			if t.kind = CertificateRenewal; until.Sub(f.now) < expiresSoon {
				t.kind = CertificateEnds
			}
		} else if first.Until == 0 {
			t.since = time.Unix(first.Failing, 0).UTC()
		}
		if first.Secret() != "" {
			t.remedy = &remedy{} // the reason already includes the remedy
		}
		out = append(out, t)
	}
	return out
}
