package spec

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// IngressRunsOn reports whether a host is an ingress host.
func IngressRunsOn(in intent.Ingress, host string) bool {
	return len(in.Hosts) == 0 || slices.Contains(in.Hosts, host)
}

// SecretsOfIngress returns the secrets of the DNS hook, sorted.
func SecretsOfIngress(in intent.Ingress) (names []string) {
	if in.DNSHook != nil {
		for _, name := range in.DNSHook.Secrets {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
