package topology

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// HostBlock is a stored host block: declared settings for one host or for all. The host that it names need not exist.
type HostBlock struct {
	Spec     intent.Host `json:"spec"`
	Set      string      `json:"set,omitempty"`
	Modified uint64      `json:"modified"`
}

// DeleteHostBlock removes a host block.
type DeleteHostBlock struct {
	Name string `json:"name"`
}

// HostBlocksOf returns all host blocks, sorted by name. Without any it returns nil, so that a command that carries the
// result needs no higher mesh level.
func HostBlocksOf(s *State) []HostBlock { return append([]HostBlock(nil), listValues(s.hostBlocks)...) }

func hostBlockOf(s *State, name string) (HostBlock, bool) { return lookupValue(s.hostBlocks, name) }

// RepeatedHostBlocks returns the keys of the host blocks in an apply that equal the stored ones. Repeating a block
// needs no rights, so that several projects and their pipelines can apply one file.
func RepeatedHostBlocks(s *State, in intent.Intents) (keys []string) {
	for _, spec := range in.Hosts {
		if b, ok := hostBlockOf(s, spec.Name); ok && sameEncoding(b.Spec, spec) {
			keys = append(keys, KeyOf(intent.ChangeHost, spec.Name))
		}
	}
	return keys
}

// WithoutForeignBlocks filters out the host blocks that are already stored, with the same content, outside of the given set
// of declarations. Storing such a block again would take it out of its own set, and a prune of that set could then not
// remove it.
func WithoutForeignBlocks(s *State, set string, blocks []intent.Host) []intent.Host {
	return slices.DeleteFunc(slices.Clone(blocks), func(spec intent.Host) bool {
		b, ok := hostBlockOf(s, spec.Name)
		return ok && b.Set != set && sameEncoding(b.Spec, spec)
	})
}

// UnknownHostBlock rejects a request that names no host block of the mesh.
func UnknownHostBlock(verb, name string) *Rejected {
	return reject(RejectUnknown, "%s host block %q: there is no such declaration (ganglion show)", verb, Clip(name))
}

// WithHostBlocks returns the state that results from applying only the host blocks of c to s.
func WithHostBlocks(s *State, c PutIntents) *State {
	t := newTxn(s, s.revision+1, Command{})
	if (hostBlockEditor{t.state, t}).store(c) != nil {
		return s
	}
	return t.state
}

// hostBlockEditor stores and removes host blocks. Hosts receive the resulting settings later, through GiveSettings commands.
type hostBlockEditor struct {
	state *State
	tx    *txn
}

// store stores the host blocks of a PutIntents command. With c.Prune it also deletes the blocks of c.Set that the command
// does not name.
func (ed hostBlockEditor) store(c PutIntents) *Rejected {
	var list []HostBlock
	for _, spec := range c.Intents.Hosts {
		b, had := hostBlockOf(ed.state, spec.Name)
		if !had || !sameEncoding(b.Spec, spec) {
			b = HostBlock{Spec: spec, Set: cmp.Or(c.Set, b.Set)}
		} else if c.Set != "" && c.Set != b.Set {
			b.Set = "" // several sets of declarations contain this block, so none of them may prune it
		}
		list = append(list, b)
	}
	return ed.replaceBlocks(list, func(b *HostBlock) bool { return c.Prune && b.Set == c.Set })
}

func (ed hostBlockEditor) restore(saved []HostBlock) *Rejected {
	return ed.replaceBlocks(saved, func(*HostBlock) bool { return true })
}

// replaceBlocks stores the blocks in list, and deletes each other block for which shouldDelete returns true.
func (ed hostBlockEditor) replaceBlocks(list []HostBlock, shouldDelete func(*HostBlock) bool) *Rejected {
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
		if was, had := hostBlockOf(ed.state, name); !had || was.Set != b.Set || !sameEncoding(was.Spec, b.Spec) {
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
