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

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// Names of the nftables sets and maps for the copies' network. Rules identify the app that sent a packet by its Linux
// interface group, a number shared by all veth devices of that app.
const (
	setSenders   = "senders"   // maps a sending app to the chain that limits where it may connect
	setInternal  = "internal"  // the apps that may not connect to the outside world
	setRefers    = "refers"    // allowed pairs of a sending app and a service address that its spec uses
	setPublished = "published" // maps the protocol and number of a published port to its app's chain
	setBound     = "bound"     // like setPublished, for ports that are published on one address only
	setSame      = "same"      // pairs (a, a) for each address of the block, to match hairpin traffic
	setHosts     = "hosts"     // the addresses of all hosts on the overlay link
)

// networkSetName returns the name of the nftables set that holds the addresses in an app network. The default network of
// project "shop" gives "set-shop". Other networks, and projects with unusual names, get a hash so that the name is always
// valid nft syntax.
func networkSetName(id names.NetworkID) string {
	if id.Name == intent.DefaultNetwork && syntax.CheckName(id.Set) == nil {
		return "set-" + id.Set
	}
	return fmt.Sprintf("set_%.16x", sha256.Sum256(fmt.Append(nil, id.External, " "+id.Name+" "+id.Set)))
}

// isolationChainName returns the name of the chain that decides where an app's copies may connect to.
func isolationChainName(s names.Service) string { return "reach-" + s.App }

func (r *ruleset) nftSetByName(name string) *nftables.Set {
	key := []nftables.SetDatatype{nftables.TypeIPAddr}
	s := &nftables.Set{Table: r.table, Name: name}
	switch name {
	case setSenders, setInternal:
		key, s.IsMap, s.KeyByteOrder = []nftables.SetDatatype{nftables.TypeDevGroup}, name == setSenders, binaryutil.NativeEndian
	case setRefers:
		key = []nftables.SetDatatype{nftables.TypeDevGroup, nftables.TypeIPAddr}
	case setPublished, setRestricted:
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

// setContents are the nftables sets and set elements that depend on the apps.
type setContents struct {
	sets   map[string]bool       // names of the nftables sets that hold the addresses of app networks
	chains map[setElement]string // target chain of each verdict map element; "" for an element of a plain set
}

type setElement struct{ set, key string }

func setContentsOf(view names.View) setContents {
	if view.Network == nil {
		return setContents{}
	}
	e := setContents{map[string]bool{}, map[setElement]string{}}
	add := func(set, chain string, key ...[]byte) {
		e.chains[setElement{set, string(slices.Concat(key...))}] = chain
	}
	for _, p := range view.Network.Hosts {
		if p.Addr.Is4() {
			add(setHosts, "", p.Addr.AsSlice())
		}
	}

	// Only apps with their own network namespace are isolated. Create an nftables address set for each network that they
	// belong to.
	for _, s := range view.Services {
		if s.Sender == 0 {
			continue
		}
		for _, id := range s.Networks {
			e.sets[networkSetName(id)] = true
		}
		if add(setSenders, isolationChainName(s), nativeUint32(uint32(s.Sender))); s.Internal {
			add(setInternal, "", nativeUint32(uint32(s.Sender)))
		}
		for _, addr := range s.Refers {
			add(setRefers, "", nativeUint32(uint32(s.Sender)), addr.AsSlice())
		}
	}

	for _, s := range view.Services {
		for _, id := range s.Networks {
			if set := networkSetName(id); e.sets[set] {
				for _, addr := range append([]netip.Addr{s.Addr}, s.Own...) {
					add(set, "", addr.AsSlice())
				}
			}
		}
		for _, p := range publishedPorts(s) {
			for _, proto := range protocolsOf(p) {
				if key := protoPortKey(proto, p.Publish.Port()); p.Publish.Addr().IsUnspecified() {
					add(setPublished, publishedChainName(s), key)
				} else {
					add(setBound, publishedChainName(s), p.Publish.Addr().AsSlice(), key)
				}
			}
		}
	}
	return e
}

// protoPortKey returns the key that loadProtoPort loads for a packet.
func protoPortKey(proto byte, port uint16) []byte {
	return append([]byte{proto, 0, 0, 0}, portField(port)...)
}

// publishedPorts returns the published ports of a service, without its ranges.
func publishedPorts(s names.Service) (ports []names.Port) {
	for _, p := range s.Ports {
		if p.Publish.IsValid() && !p.IsRange() {
			ports = append(ports, p)
		}
	}
	return ports
}

func publishedChainName(s names.Service) string { return "publish-" + s.App }

// changeNetwork queues the changes of app networks and published ports from one view to the next. A map element must be
// deleted before its chain is deleted, and added after its chain is added.
func (r *ruleset) changeNetwork(before, next names.View, oldElements, newElements setContents) {
	if next.Network == nil {
		return
	}

	r.applySetDifference(oldElements, newElements, r.conn.SetDeleteElements)
	for name := range newElements.sets {
		if !oldElements.sets[name] {
			r.err = cmp.Or(r.err, r.conn.AddSet(r.nftSetByName(name), nil))
		}
	}
	r.updateIsolationChains(before, next)
	for name := range oldElements.sets {
		if !newElements.sets[name] {
			r.conn.DelSet(r.nftSetByName(name))
		}
	}

	r.updatePortRanges(rangesOf(before), rangesOf(next))
	for _, old := range before.Services {
		if s, _ := next.Service(old.App); len(publishedPorts(old)) > 0 && len(publishedPorts(s)) == 0 {
			r.deleteChain(publishedChainName(old))
		}
	}
	for _, s := range next.Services {
		if old, _ := before.Service(s.App); len(publishedPorts(s)) > 0 && !old.Equal(s) {
			r.writePublishChain(next, s)
		}
	}

	r.applySetDifference(newElements, oldElements, r.conn.SetAddElements)
}

// updateIsolationChains updates the per-app chains that limit where an app may connect. It rewrites a chain only if the app
// has joined or left a network. Connections to the app's other networks keep working during the update.
func (r *ruleset) updateIsolationChains(before, next names.View) {
	for _, old := range before.Services {
		if s, _ := next.Service(old.App); old.Sender != 0 && s.Sender == 0 {
			r.deleteChain(isolationChainName(old))
		}
	}
	for _, s := range next.Services {
		if old, _ := before.Service(s.App); s.Sender == 0 || old.Sender != 0 && slices.Equal(old.Networks, s.Networks) {
			continue
		}
		chain := r.conn.AddChain(&nftables.Chain{Name: isolationChainName(s), Table: r.table})
		r.conn.FlushChain(chain)
		for _, id := range s.Networks {
			r.addRules(chain, slices.Concat(exprList(loadAddr(firstWord, daddrOffset)), matchSetMember(networkSetName(id)), accept()))
		}
		r.addRules(chain, goTo(chainRefuse))
	}
}

// applySetDifference calls change, in batches per nftables set, for each element of the first argument that is missing or
// different in the second.
func (r *ruleset) applySetDifference(elements, excluded setContents, change func(*nftables.Set, []nftables.SetElement) error) {
	bySet := map[string][]nftables.SetElement{}
	for e, chain := range elements.chains {
		if other, ok := excluded.chains[e]; ok && other == chain {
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
			r.err = cmp.Or(r.err, change(r.nftSetByName(name), part))
		}
	}
}

// writePublishChain writes the chain of an app's published ports.
func (r *ruleset) writePublishChain(view names.View, s names.Service) {
	chain := r.conn.AddChain(&nftables.Chain{Name: publishedChainName(s), Table: r.table})
	r.conn.FlushChain(chain)
	// A packet from 127.0.0.1 is rerouted right after this chain. Mark it now, because the routing rules let it reach a copy
	// only with the mark.
	r.addRules(chain, markPacket())
	for _, p := range publishedPorts(s) {
		for _, proto := range protocolsOf(p) {
			r.addBalancingRules(chain, proto, slices.Concat(r.matchPublishedAddr(p.Publish), matchDestPort(proto, p.Publish.Port())), view.Published(p))
		}
	}
	r.addRules(chain, goTo(chainRefuse))
}

// matchPublishedAddr matches packets to the IP address of a published port. It matches all packets if that address is
// unspecified.
func (r *ruleset) matchPublishedAddr(addr netip.AddrPort) []expr.Any {
	if addr.Addr().IsUnspecified() {
		return nil
	}
	return append(r.loadDaddr(), equals(addr.Addr().AsSlice())...)
}

func (r *ruleset) deleteChain(name string) {
	chain := &nftables.Chain{Name: name, Table: r.table}
	r.conn.FlushChain(chain)
	r.conn.DelChain(chain)
}
