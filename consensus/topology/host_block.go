package topology

import (
	"cmp"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/radix"
)

// HostBlock is a declared host block. The host that it names need not exist.
type HostBlock struct {
	Spec     intent.Host `json:"spec"`
	Set      string      `json:"set,omitempty"`
	Modified uint64      `json:"modified"`
}

// DeleteHostBlock removes a host block.
type DeleteHostBlock struct {
	Name string `json:"name"`
}

// HostBlocksOf returns all host blocks, by name. Without any it returns nil, which needs no level.
func HostBlocksOf(s *State) []HostBlock { return append([]HostBlock(nil), listed(s.hostBlocks)...) }

func hostBlockOf(s *State, name string) (HostBlock, bool) { return found(s.hostBlocks, name) }

// RepeatedHostBlocks returns the keys of the host blocks of in that are already declared so. They need
// no rights, so that several projects and their pipelines can apply one file.
func RepeatedHostBlocks(s *State, in intent.Intents) (keys []string) {
	for _, spec := range in.Hosts {
		if b, ok := hostBlockOf(s, spec.Name); ok && sameStored(b.Spec, spec) {
			keys = append(keys, KeyOf(intent.ChangeHost, spec.Name))
		}
	}
	return keys
}

// UnknownHostBlock rejects a request that names no host block of the mesh.
func UnknownHostBlock(verb, name string) *Rejected {
	return reject(RejectUnknown, "%s host block %q: there is no such declaration (ganglion show)", verb, Clip(name))
}

// WithHostBlocks returns s with the host blocks that an apply would leave, and no other change.
func WithHostBlocks(s *State, c PutIntents) *State {
	t := newTxn(s, s.revision+1, Command{})
	if (hostBlockEditor{t.state, t}).store(c) != nil {
		return s
	}
	return t.state
}

// hostBlockEditor stores and removes host blocks. Hosts learn of them by GiveSettings.
type hostBlockEditor struct {
	state *State
	tx    *txn
}

// store stores the blocks of an apply and prunes the set.
func (ed hostBlockEditor) store(c PutIntents) *Rejected {
	var list []HostBlock
	for _, spec := range c.Intents.Hosts {
		b, had := hostBlockOf(ed.state, spec.Name)
		if !had || !sameStored(b.Spec, spec) {
			b = HostBlock{Spec: spec, Set: cmp.Or(c.Set, b.Set)}
		} else if c.Set != "" && c.Set != b.Set {
			b.Set = "" // several sets need it, so none of them may prune it
		}
		list = append(list, b)
	}
	return ed.replace(list, func(b *HostBlock) bool { return c.Prune && b.Set == c.Set })
}

func (ed hostBlockEditor) restore(saved []HostBlock) *Rejected {
	return ed.replace(saved, func(*HostBlock) bool { return true })
}

// replace stores list, and removes the other blocks for which goes reports true.
func (ed hostBlockEditor) replace(list []HostBlock, goes func(*HostBlock) bool) *Rejected {
	named := map[string]bool{}
	for _, b := range list {
		name := b.Spec.Name
		if err := intent.CheckHostBlock(name); err != nil {
			return reject(RejectInvalid, "declare host: %v", err)
		}
		if named[name] {
			return reject(RejectInvalid, "declare host %s: it is declared twice", name)
		}
		named[name] = true
		if was, had := hostBlockOf(ed.state, name); !had || was.Set != b.Set || !sameStored(was.Spec, b.Spec) {
			b.Modified, ed.tx.changed = ed.tx.index, true
			ed.state.hostBlocks = insert(ed.state.hostBlocks, name, &b)
		}
	}
	for b := range radix.Values(ed.state.hostBlocks) {
		if !named[b.Spec.Name] && goes(b) {
			_ = ed.delete(b.Spec.Name) // it exists
		}
	}
	if n := ed.state.hostBlocks.Len(); n > MaxHosts {
		return reject(RejectLimit, "declare host: the mesh would have %d host blocks, the limit is %d", n, MaxHosts)
	}
	return nil
}

func (ed hostBlockEditor) delete(name string) *Rejected {
	if _, ok := hostBlockOf(ed.state, name); !ok {
		return UnknownHostBlock("delete", name)
	}
	ed.state.hostBlocks, ed.tx.changed = remove(ed.state.hostBlocks, name), true
	return nil
}
