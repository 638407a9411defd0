package topology

import (
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// MaxSenses limits the user-defined senses of a mesh. Every host holds them all.
const MaxSenses = 100

// Sense is the stored form of a user-defined sense: a source of variables for the conditions of reflexes.
type Sense struct {
	Spec     intent.Sense `json:"spec"`
	Set      string       `json:"set,omitempty"`
	Created  uint64       `json:"created"`
	Modified uint64       `json:"modified"` // index of the last change of Spec or Set
}

// DeleteSense removes a sense.
type DeleteSense struct {
	Name string `json:"name"`
}

// SenseKey returns the key of a sense in PutIntents.Expect.
func SenseKey(name string) string { return "sense/" + name }

// Senses returns all senses, by name.
func (s *State) Senses() []Sense { return listValues(s.senses) }

// Sense returns a sense by its name.
func (s *State) Sense(name string) (Sense, bool) { return lookupValue(s.senses, name) }

// senseSpecs returns the specifications of the senses. Every host gets all of them.
func senseSpecs(senses radix.Tree[*Sense]) []intent.Sense {
	var list []intent.Sense
	for x := range radix.Values(senses) {
		list = append(list, x.Spec)
	}
	return list
}

// senseEditor stores and removes declared senses.
type senseEditor struct {
	state *State
	tx    *txn
}

// store stores the already validated senses of a PutIntents command. With c.Prune it also deletes the senses of c.Set that
// the command does not name.
func (ed *senseEditor) store(c PutIntents) *Rejected {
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
	return ed.checkCount("apply")
}

func (ed *senseEditor) checkCount(verb string) *Rejected {
	if n := ed.state.senses.Len(); n > MaxSenses {
		return reject(RejectLimit, "%s: the mesh would have %d senses, the limit is %d", verb, n, MaxSenses)
	}
	return nil
}

func checkSenses(list []intent.Sense) *Rejected {
	return checkNames(intent.ChangeSense, list, func(x intent.Sense) string { return x.Name })
}

// put stores one sense. Applying the same sense again changes nothing.
func (ed *senseEditor) put(spec intent.Sense, set string) {
	next := Sense{Spec: spec, Set: set, Created: ed.tx.index, Modified: ed.tx.index}
	old, ok := ed.state.senses.Get([]byte(spec.Name))
	if ok {
		next.Created = old.Created
		if set == "" {
			next.Set = old.Set
		}
	}
	same := ok && sameEncoding(old.Spec, spec)
	if same && next.Set == old.Set {
		return
	}
	ed.state.senses, ed.tx.changed = insert(ed.state.senses, spec.Name, &next), true
	if !same { // hosts need no update if the sense only moved to another set of declarations
		ed.tx.markAllHostsChanged()
	}
}

func (ed *senseEditor) delete(c DeleteSense) *Rejected {
	if _, ok := ed.state.senses.Get([]byte(c.Name)); !ok {
		return reject(RejectUnknown, "delete sense %q: there is no such sense", c.Name)
	}
	ed.drop(c.Name)
	return nil
}

func (ed *senseEditor) drop(name string) {
	ed.state.senses = remove(ed.state.senses, name)
	ed.tx.markAllHostsChanged()
}

// restore replaces the senses with those of a snapshot.
func (ed *senseEditor) restore(saved []Sense) *Rejected {
	var specs []intent.Sense
	named := map[string]bool{}
	for _, x := range saved {
		specs, named[x.Spec.Name] = append(specs, x.Spec), true
	}
	if r := checkSenses(specs); r != nil {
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
	return ed.checkCount("restore")
}
