package state

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// HostBlock is a stored host "NAME" {...} declaration, which configures the agent of one host or of all hosts. The named
// host need not exist.
type HostBlock struct {
	Spec     intent.Host `json:"spec"`
	Set      string      `json:"set,omitempty"`
	Modified uint64      `json:"modified"`
}

// DeleteHostBlock is the command that removes a host "NAME" {...} declaration of agent settings. The host itself stays in
// the mesh.
type DeleteHostBlock struct {
	Name string `json:"name"`
}

// HostBlocksOf returns all declared host configurations, sorted by name. If there are none, the result is nil rather than
// empty. A command with a non-nil list would count as using this feature, which older meshes do not allow.
func HostBlocksOf(s *State) []HostBlock { return append([]HostBlock(nil), listValues(s.hostBlocks)...) }

func hostBlockOf(s *State, name string) (HostBlock, bool) { return lookupValue(s.hostBlocks, name) }

// RepeatedHostBlocks returns the keys of the host configurations that an apply would leave unchanged. These need no
// permission, so several projects can include the same host settings in their files.
func RepeatedHostBlocks(s *State, applied intent.Intents) (keys []string) {
	for _, spec := range applied.Hosts {
		if b, ok := hostBlockOf(s, spec.Name); ok && sameEncoding(b.Spec, spec) {
			keys = append(keys, KeyOf(intent.ChangeHost, spec.Name))
		}
	}
	return keys
}

// WithoutForeignBlocks drops the host configurations that are already stored, unchanged, but do not belong to the named
// project. Applying one again from here would make it ownerless. Its original project could then not prune it.
func WithoutForeignBlocks(s *State, setName string, configs []intent.Host) []intent.Host {
	return slices.DeleteFunc(slices.Clone(configs), func(spec intent.Host) bool {
		b, ok := hostBlockOf(s, spec.Name)
		return ok && b.Set != setName && sameEncoding(b.Spec, spec)
	})
}

// UnknownHostBlock returns the "not found" error for a declaration of host settings.
func UnknownHostBlock(verb, name string) *topology.Rejected {
	return reject(topology.RejectUnknown, "%s host block %q: there is no such declaration (ganglion show)", verb, Clip(name))
}

// WithHostBlocks previews an apply's changes to host configurations, and ignores its other declarations. If those changes
// are invalid, it returns the state unchanged.
func WithHostBlocks(s *State, c PutIntents) *State {
	t := newTxn(s, s.revision+1, Command{})
	if (hostBlockEditor{t.state, t}).store(c) != nil {
		return s
	}
	return t.state
}

// hostBlockEditor stores and removes the declarations that configure hosts' agents. The settings reach the hosts later, one
// host at a time, through GiveSettings commands.
type hostBlockEditor struct {
	state *State
	tx    *txn
}

// store saves the host configurations of an apply. With pruning, it also deletes those that the same project declared
// earlier and now omits.
func (ed hostBlockEditor) store(c PutIntents) *topology.Rejected {
	var list []HostBlock
	for _, spec := range c.Intents.Hosts {
		b, existed := hostBlockOf(ed.state, spec.Name)
		if !existed || !sameEncoding(b.Spec, spec) {
			b = HostBlock{Spec: spec, Set: cmp.Or(c.ownerOfShared(), b.Set)}
		} else if c.ownerOfShared() != "" && c.Set != b.Set {
			b.Set = "" // declared by more than one project: clear the owner, so that none of them deletes it
		}
		list = append(list, b)
	}
	return ed.replaceBlocks(list, func(b *HostBlock) bool { return c.Prune && b.Set == c.Set })
}

func (ed hostBlockEditor) restore(saved []HostBlock) *topology.Rejected {
	return ed.replaceBlocks(saved, func(*HostBlock) bool { return true })
}

// replaceBlocks stores the blocks in list, and deletes each other block for which shouldDelete returns true.
func (ed hostBlockEditor) replaceBlocks(list []HostBlock, shouldDelete func(*HostBlock) bool) *topology.Rejected {
	named := map[string]bool{}
	for _, b := range list {
		name := b.Spec.Name
		if err := intent.CheckHostBlock(name); err != nil {
			return reject(topology.RejectInvalid, "declare host: %v", err)
		}
		if named[name] {
			return reject(topology.RejectInvalid, "declare host %s: it is declared twice", name)
		}
		named[name] = true
		if old, existed := hostBlockOf(ed.state, name); !existed || old.Set != b.Set || !sameEncoding(old.Spec, b.Spec) {
			b.Modified, ed.tx.changed = ed.tx.index, true
			ed.state.hostBlocks = insert(ed.state.hostBlocks, name, &b)
		}
	}

	for b := range radix.Values(ed.state.hostBlocks) {
		if !named[b.Spec.Name] && shouldDelete(b) {
			_ = ed.delete(b.Spec.Name) // cannot fail, because the block exists
		}
	}
	if n := ed.state.hostBlocks.Len(); n > MaxHosts {
		return reject(topology.RejectLimit, "declare host: the mesh would have %d host blocks, the limit is %d", n, MaxHosts)
	}
	return nil
}

func (ed hostBlockEditor) delete(name string) *topology.Rejected {
	if _, ok := hostBlockOf(ed.state, name); !ok {
		return UnknownHostBlock("delete", name)
	}
	ed.state.hostBlocks, ed.tx.changed = remove(ed.state.hostBlocks, name), true
	return nil
}
