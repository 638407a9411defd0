package kernel

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"

	"github.com/ganglion-mesh/ganglion/agent/names"
	"github.com/ganglion-mesh/ganglion/intent"
)

// The sets and maps for copies with a network of their own. Besides, each network of apps with such
// copies has a set of its addresses (setOfNetwork), and each such app has a chain (reachChain).
const (
	setSenders   = "senders"   // from the device group of an app's links to its reachChain
	setInternal  = "internal"  // the device groups of the apps that have only internal networks
	setRefers    = "refers"    // a device group, and a service address that the app refers to
	setPublished = "published" // from a protocol and port to the chain that publishes it
	setBound     = "bound"     // the same, for a port at one address
	setSame      = "same"      // each address of the block, twice
	setHosts     = "hosts"     // the addresses of the hosts of the link
)

// setOfNetwork returns a name that nft can read back. That of a set of apps is any text.
func setOfNetwork(id names.NetworkID) string {
	if id.Name == intent.DefaultNetwork && intent.CheckName(id.Set) == nil {
		return "set-" + id.Set
	}
	return fmt.Sprintf("set_%.16x", sha256.Sum256(fmt.Append(nil, id.External, " "+id.Name+" "+id.Set)))
}

// reachChain returns the chain that admits the connections of an app's copies.
func reachChain(s names.Service) string { return "reach-" + s.App }

func (r *ruleset) set(name string) *nftables.Set {
	key := []nftables.SetDatatype{nftables.TypeIPAddr}
	s := &nftables.Set{Table: r.table, Name: name}
	switch name {
	case setSenders, setInternal:
		key, s.IsMap, s.KeyByteOrder = []nftables.SetDatatype{nftables.TypeDevGroup}, name == setSenders, binaryutil.NativeEndian
	case setRefers:
		key = []nftables.SetDatatype{nftables.TypeDevGroup, nftables.TypeIPAddr}
	case setPublished:
		key, s.IsMap = []nftables.SetDatatype{nftables.TypeInetProto, nftables.TypeInetService}, true
	case setBound:
		key, s.IsMap = append(key, nftables.TypeInetProto, nftables.TypeInetService), true
	case setSame:
		key = append(key, nftables.TypeIPAddr)
	}
	if s.KeyType = key[0]; len(key) > 1 {
		s.KeyType = nftables.MustConcatSetType(key...)
	}
	if s.IsMap {
		s.DataType = nftables.TypeVerdict
	}
	return s
}

// elements are the contents of the sets that follow the apps.
type elements struct {
	sets   map[string]bool    // of networks
	chains map[element]string // the verdict of each element; empty in a plain set
}

type element struct{ set, key string }

func elementsOf(view names.View) elements {
	if view.Network == nil {
		return elements{}
	}
	e := elements{map[string]bool{}, map[element]string{}}
	add := func(set, chain string, key ...[]byte) { e.chains[element{set, string(slices.Concat(key...))}] = chain }
	for _, p := range view.Network.Hosts {
		if p.Addr.Is4() {
			add(setHosts, "", p.Addr.AsSlice())
		}
	}
	for _, s := range view.Services {
		if s.Sender == 0 {
			continue
		}
		for _, id := range s.Networks {
			e.sets[setOfNetwork(id)] = true
		}
		if add(setSenders, reachChain(s), word(uint32(s.Sender))); s.Internal {
			add(setInternal, "", word(uint32(s.Sender)))
		}
		for _, addr := range s.Refers {
			add(setRefers, "", word(uint32(s.Sender)), addr.AsSlice())
		}
	}
	for _, s := range view.Services {
		for _, id := range s.Networks {
			if set := setOfNetwork(id); e.sets[set] {
				for _, addr := range append([]netip.Addr{s.Addr}, s.Own...) {
					add(set, "", addr.AsSlice())
				}
			}
		}
		for _, p := range published(s) {
			for _, proto := range protocols(p) {
				if key := append([]byte{proto, 0, 0, 0}, portField(p.Publish.Port())...); p.Publish.Addr().IsUnspecified() {
					add(setPublished, publishChain(s), key)
				} else {
					add(setBound, publishChain(s), p.Publish.Addr().AsSlice(), key)
				}
			}
		}
	}
	return e
}

// published returns the published ports of a service, without its ranges.
func published(s names.Service) (ports []names.Port) {
	for _, p := range s.Ports {
		if p.Publish.IsValid() && !p.IsRange() {
			ports = append(ports, p)
		}
	}
	return ports
}

func publishChain(s names.Service) string { return "publish-" + s.App }

// changeNetwork takes the networks of apps and the published ports from one view to the next. An
// element must go before its chain, and come after it.
func (r *ruleset) changeNetwork(before, next names.View, had, want elements) {
	if next.Network == nil {
		return
	}
	r.changeElements(had, want, r.conn.SetDeleteElements)
	for name := range want.sets {
		if !had.sets[name] {
			r.err = cmp.Or(r.err, r.conn.AddSet(r.set(name), nil))
		}
	}
	r.changeReach(before, next)
	for name := range had.sets {
		if !want.sets[name] {
			r.conn.DelSet(r.set(name))
		}
	}
	r.changeRanges(rangesOf(before), rangesOf(next))
	for _, old := range before.Services {
		if s, _ := next.Service(old.App); len(published(old)) > 0 && len(published(s)) == 0 {
			r.deleteChain(publishChain(old))
		}
	}
	for _, s := range next.Services {
		if old, _ := before.Service(s.App); len(published(s)) > 0 && !old.Equal(s) {
			r.publish(next, s)
		}
	}
	r.changeElements(want, had, r.conn.SetAddElements)
}

// changeReach writes the reachChain of each app whose networks have changed. The chain stays, and
// so do the sets of the networks that the app keeps, so no connection to those is refused meanwhile.
func (r *ruleset) changeReach(before, next names.View) {
	for _, old := range before.Services {
		if s, _ := next.Service(old.App); old.Sender != 0 && s.Sender == 0 {
			r.deleteChain(reachChain(old))
		}
	}
	for _, s := range next.Services {
		if old, _ := before.Service(s.App); s.Sender == 0 || old.Sender != 0 && slices.Equal(old.Networks, s.Networks) {
			continue
		}
		chain := r.conn.AddChain(&nftables.Chain{Name: reachChain(s), Table: r.table})
		r.conn.FlushChain(chain)
		for _, id := range s.Networks {
			r.fill(chain, slices.Concat(one(loadAddr(firstWord, daddrOffset)), memberOf(setOfNetwork(id)), accept()))
		}
		r.fill(chain, goTo(chainRefuse))
	}
}

// changeElements passes the elements that only the first argument has to change.
func (r *ruleset) changeElements(these, others elements, change func(*nftables.Set, []nftables.SetElement) error) {
	bySet := map[string][]nftables.SetElement{}
	for e, chain := range these.chains {
		if other, ok := others.chains[e]; ok && other == chain {
			continue
		}
		changed := nftables.SetElement{Key: []byte(e.key)}
		if chain != "" {
			changed.VerdictData = &expr.Verdict{Kind: expr.VerdictGoto, Chain: chain}
		}
		bySet[e.set] = append(bySet[e.set], changed)
	}
	for name, list := range bySet {
		for part := range slices.Chunk(list, elementsPerMessage) {
			r.err = cmp.Or(r.err, change(r.set(name), part))
		}
	}
}

// publish writes the chain of an app's published ports.
func (r *ruleset) publish(view names.View, s names.Service) {
	chain := r.conn.AddChain(&nftables.Chain{Name: publishChain(s), Table: r.table})
	r.conn.FlushChain(chain)
	r.fill(chain, markPacket()) // the first packet from 127.0.0.1 is routed again right after this chain
	for _, p := range published(s) {
		for _, proto := range protocols(p) {
			r.balance(chain, slices.Concat(r.publishedAt(p.Publish), toPort(proto, p.Publish.Port())), view.Published(p))
		}
	}
	r.fill(chain, goTo(chainRefuse))
}

// publishedAt matches the address of a published port.
func (r *ruleset) publishedAt(at netip.AddrPort) []expr.Any {
	if at.Addr().IsUnspecified() {
		return nil
	}
	return append(r.daddr(), equals(at.Addr().AsSlice())...)
}

func (r *ruleset) deleteChain(name string) {
	chain := &nftables.Chain{Name: name, Table: r.table}
	r.conn.FlushChain(chain)
	r.conn.DelChain(chain)
}
