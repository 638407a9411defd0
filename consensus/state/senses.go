package state

import (
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// MaxSenses limits how many custom senses ("sense" blocks) a mesh may have. Every host gets all of them.
const MaxSenses = 100

// Sense is the stored form of a user-defined sense. A sense takes measurements on a host, which self-healing rules can
// then use in their conditions.
type Sense struct {
	Spec     intent.Sense `json:"spec"`
	Set      string       `json:"set,omitempty"`
	Created  uint64       `json:"created"`
	Modified uint64       `json:"modified"` // index of the last change of Spec or Set
}

// DeleteSense is the command that removes a user-defined sense.
type DeleteSense struct {
	Name string `json:"name"`
}

// SenseKey returns the key of a sense's declaration, for the optimistic locking in PutIntents.Expect.
func SenseKey(name string) string { return "sense/" + name }

// Senses returns all user-defined senses, sorted by name.
func (s *State) Senses() []Sense { return listValues(s.senses) }

// Sense returns the user-defined sense with the given name.
func (s *State) Sense(name string) (Sense, bool) { return lookupValue(s.senses, name) }

// senseSpecs returns the specs of all user-defined senses, which are sent to every host.
func senseSpecs(senses radix.Tree[*Sense]) []intent.Sense {
	var list []intent.Sense
	for x := range radix.Values(senses) {
		list = append(list, x.Spec)
	}
	return list
}

// senseEditor stores and removes user-defined senses.
type senseEditor struct {
	state *State
	tx    *txn
}

// store saves the senses of an apply, which must be validated already. With pruning, it also deletes those that the same
// project declared earlier and now omits.
func (ed *senseEditor) store(c PutIntents) *topology.Rejected {
	named := map[string]bool{}
	for _, spec := range c.Intents.Senses {
		named[spec.Name] = true
		ed.put(spec, c.Set)
	}
	if c.Prune {
		for _, x := range ed.state.Senses() {
			if x.Set == c.Set && !named[x.Spec.Name] {
				ed.drop(x.Spec.Name)
			}
		}
	}
	return ed.checkNotTooMany("apply")
}

func (ed *senseEditor) checkNotTooMany(operation string) *topology.Rejected {
	if n := ed.state.senses.Len(); n > MaxSenses {
		return reject(topology.RejectLimit, "%s: the mesh would have %d senses, the limit is %d", operation, n, MaxSenses)
	}
	return nil
}

func checkSenseNames(list []intent.Sense) *topology.Rejected {
	return checkNames(intent.ChangeSense, list, func(x intent.Sense) string { return x.Name })
}

// put creates or updates one sense. An unchanged sense is a no-op.
func (ed *senseEditor) put(spec intent.Sense, setName string) {
	next := Sense{Spec: spec, Set: setName, Created: ed.tx.index, Modified: ed.tx.index}
	old, ok := ed.state.senses.Get([]byte(spec.Name))
	if ok {
		next.Created = old.Created
		if setName == "" {
			next.Set = old.Set
		}
	}
	same := ok && sameEncoding(old.Spec, spec)
	if same && next.Set == old.Set {
		return
	}
	ed.state.senses, ed.tx.changed = insert(ed.state.senses, spec.Name, &next), true
	if !same { // hosts need no update if only the sense's owning project has changed
		ed.tx.markAllHostsChanged()
	}
}

func (ed *senseEditor) delete(c DeleteSense) *topology.Rejected {
	if _, ok := ed.state.senses.Get([]byte(c.Name)); !ok {
		return reject(topology.RejectUnknown, "delete sense %q: there is no such sense", c.Name)
	}
	ed.drop(c.Name)
	return nil
}

func (ed *senseEditor) drop(name string) {
	ed.state.senses = remove(ed.state.senses, name)
	ed.tx.markAllHostsChanged()
}

// restore replaces all user-defined senses with those of a snapshot.
func (ed *senseEditor) restore(saved []Sense) *topology.Rejected {
	var specs []intent.Sense
	named := map[string]bool{}
	for _, x := range saved {
		specs, named[x.Spec.Name] = append(specs, x.Spec), true
	}
	if r := checkSenseNames(specs); r != nil {
		return r
	}

	for _, x := range ed.state.Senses() {
		if !named[x.Spec.Name] {
			ed.drop(x.Spec.Name)
		}
	}
	for _, x := range saved {
		ed.put(x.Spec, x.Set)
	}
	return ed.checkNotTooMany("restore")
}
