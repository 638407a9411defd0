package packages

import (
	"cmp"
	"hash/fnv"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// Holders is how many voters store each package that an app names, in addition to the hosts that run the app.
const Holders = 2

// RankHostsForPackage orders hosts by their preference for holding a package, by rendezvous hashing. All
// hosts compute the same order, packages spread evenly, and a change of hosts moves few of
// them.
func RankHostsForPackage(d artifact.Digest, hosts []string) []string {
	weight := map[string]uint64{}
	for _, h := range hosts {
		f := fnv.New64a()
		f.Write([]byte(string(d) + "\x00" + h)) //nolint:errcheck // never fails
		weight[h] = mixBits(f.Sum64())
	}
	out := slices.Clone(hosts)
	slices.SortFunc(out, func(a, b string) int {
		return cmp.Or(cmp.Compare(weight[b], weight[a]), cmp.Compare(a, b))
	})
	return out
}

// mixBits scrambles an FNV hash, so that names that differ only at the end get unrelated weights.
func mixBits(x uint64) uint64 {
	x ^= x >> 33
	x *= 0xff51afd7ed558ccd
	x ^= x >> 33
	return x
}
