package state

import (
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// MaxReflexes is how many reflexes a mesh may have outside of apps: every host
// holds them all.
const MaxReflexes = 1000

// Reflex is a stored self-healing rule: a condition, and the actions that a host takes when it holds. This type is for
// top-level rules. Rules declared inside an app are part of the app's spec.
type Reflex struct {
	Spec     intent.Reflex `json:"spec"`
	Set      string        `json:"set,omitempty"`
	Created  uint64        `json:"created"`
	Modified uint64        `json:"modified"` // index of the last change of Spec or Set
	// HandledPeers lists the hosts on whose present incident a rule with once = true has acted, sorted.
	HandledPeers []string `json:"handled_peers,omitempty"`
}

// DeleteReflex is the command that removes a top-level reflex rule, that is, one that does not belong to an app.
type DeleteReflex struct {
	Name string `json:"name"`
}

// ReflexKey returns the key of a reflex in PutIntents.Expect.
func ReflexKey(name string) string { return "reflex/" + name }

// Reflexes returns all top-level reflex rules, sorted by name. Rules that belong to an app are not included.
func (s *State) Reflexes() []Reflex { return listValues(s.reflexes) }

// Reflex returns the top-level reflex rule with the given name. It does not find rules that belong to an app.
func (s *State) Reflex(name string) (Reflex, bool) { return lookupValue(s.reflexes, name) }

// HasReflex reports whether exactly this rule is declared, in the named app or, with "", outside of apps.
func (s *State) HasReflex(app string, r intent.Reflex) bool {
	stored, exists := s.reflexByKey(RuleKey(app, r.Name))
	return exists && sameEncoding(stored, r)
}

// reflexSpecs returns the specs of the mesh-wide reflex rules, which every host evaluates.
func reflexSpecs(reflexes radix.Tree[*Reflex]) []intent.Reflex {
	var list []intent.Reflex
	for r := range radix.Values(reflexes) {
		list = append(list, r.Spec)
	}
	return list
}

// reflexEditor stores and removes the reflexes that are declared outside of apps.
type reflexEditor struct {
	state  *State
	tx     *txn
	stages *stageEditor
}

// store stores the already validated reflexes of a PutIntents command. With c.Prune it also deletes the reflexes of c.Set
// that the command does not name.
func (ed *reflexEditor) store(c PutIntents) *topology.Rejected {
	named := map[string]bool{}
	for _, spec := range c.Intents.Reflexes {
		named[spec.Name] = true
		ed.put(spec, c.Set)
	}
	if c.Prune {
		for _, r := range ed.state.Reflexes() {
			if r.Set == c.Set && !named[r.Spec.Name] {
				ed.drop(r.Spec.Name)
			}
		}
	}
	if n := ed.state.reflexes.Len(); n > MaxReflexes {
		return reject(topology.RejectLimit, "apply: the mesh would have %d reflexes outside of apps, the limit is %d", n, MaxReflexes)
	}
	return nil
}

func checkReflexNames(list []intent.Reflex) *topology.Rejected {
	return checkNames(intent.ChangeReflex, list, func(r intent.Reflex) string { return r.Name })
}

// put stores one reflex. Applying the same reflex again changes nothing.
func (ed *reflexEditor) put(spec intent.Reflex, set string) {
	next := Reflex{Spec: spec, Set: set, Created: ed.tx.index, Modified: ed.tx.index}
	if old, ok := ed.state.reflexes.Get([]byte(spec.Name)); ok {
		next.Created = old.Created
		if spec.Once && spec.Scope == old.Spec.Scope {
			next.HandledPeers = old.HandledPeers
		}
		if set == "" {
			next.Set = old.Set
		}
		if next.Set == old.Set && sameEncoding(old.Spec, spec) {
			return
		}
		if sameEncoding(old.Spec, spec) { // only the project that owns the rule has changed, so hosts need no update
			ed.state.reflexes, ed.tx.changed = insert(ed.state.reflexes, spec.Name, &next), true
			return
		}
	}
	ed.state.reflexes = insert(ed.state.reflexes, spec.Name, &next)
	ed.tx.markAllHostsChanged()
}

func (ed *reflexEditor) delete(c DeleteReflex) *topology.Rejected {
	if _, ok := ed.state.reflexes.Get([]byte(c.Name)); !ok {
		return reject(topology.RejectUnknown, "delete reflex %q: there is no such reflex outside of apps; one of an app goes when the app is applied without it", c.Name)
	}
	ed.drop(c.Name)
	ed.stages.dropStagesOfRemovedRules()
	return nil
}

func (ed *reflexEditor) drop(name string) {
	ed.state.reflexes = remove(ed.state.reflexes, name)
	ed.tx.markAllHostsChanged()
}

// restore replaces all top-level reflex rules with those of a snapshot.
func (ed *reflexEditor) restore(saved []Reflex) *topology.Rejected {
	var specs []intent.Reflex
	named := map[string]bool{}
	for _, r := range saved {
		specs, named[r.Spec.Name] = append(specs, r.Spec), true
	}
	if r := checkReflexNames(specs); r != nil {
		return r
	}

	for _, r := range ed.state.Reflexes() {
		if !named[r.Spec.Name] {
			ed.drop(r.Spec.Name)
		}
	}
	for _, r := range saved {
		ed.put(r.Spec, r.Set)
	}
	if n := ed.state.reflexes.Len(); n > MaxReflexes {
		return reject(topology.RejectLimit, "restore: the mesh would have %d reflexes outside of apps, the limit is %d", n, MaxReflexes)
	}
	return nil
}
