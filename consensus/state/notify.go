package state

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Limits on alert webhooks, which users declare with notify blocks.
const (
	MaxNotifies = 8
	MaxAlerts   = 64 // maximum number of alerts tracked for one webhook
)

// Notify is an alert webhook as declared by a notify block, with the alerts that it has received or has yet to receive.
type Notify struct {
	Spec     intent.Notify `json:"spec"`
	Set      string        `json:"set,omitempty"`
	Modified uint64        `json:"modified"` // index of the last change of Spec or Set
	Recorded uint64        `json:"recorded"` // index of the last change of any field
	Alerts   []Alert       `json:"alerts,omitempty"`
	Failure  string        `json:"failure,omitempty"` // why the last message was not delivered
}

// Alert tracks the notifications about one trouble. It is created when the trouble is due to be reported, and deleted once
// the webhook has been told that it is resolved. Times are Unix seconds by the sender's clock, for display.
type Alert struct {
	Key     string `json:"key"` // identifies the trouble even if its text changes
	Text    string `json:"text"`
	Why     string `json:"why,omitempty"`
	Advice  string `json:"advice,omitempty"`
	Command string `json:"command,omitempty"`
	Since   int64  `json:"since"`
	Until   int64  `json:"until,omitempty"` // when the trouble was resolved; 0 while it lasts
	Sent    bool   `json:"sent,omitempty"`  // whether the webhook has received the first ("firing") notification

	Warning bool   `json:"warning,omitempty"` // whether the trouble is only a warning, rather than critical
	Cause   string `json:"cause,omitempty"`   // text of another trouble that causes this one
}

// Due reports whether the start or the end of the alert has yet to be delivered to the webhook.
func (a Alert) Due() bool { return !a.Sent || a.Until != 0 }

// DeleteNotify is the command that removes an alert webhook. The webhook gets no further messages.
type DeleteNotify struct {
	Name string `json:"name"`
}

// RecordAlerts is the command that replaces the alerts tracked for one webhook. It is rejected unless its Expect field
// equals the stored Notify.Recorded.
type RecordAlerts struct {
	Name    string  `json:"name"`
	Expect  uint64  `json:"expect"`
	Alerts  []Alert `json:"alerts,omitempty"`
	Failure string  `json:"failure,omitempty"`
}

// NotifyKey returns the key of an alert webhook's declaration, for the optimistic locking in PutIntents.Expect.
func NotifyKey(name string) string { return KeyOf(intent.ChangeNotify, name) }

// notifyDeclarations holds the notify declarations, sorted by name. States share the slice, so it is replaced and never
// modified.
type notifyDeclarations []Notify

func (d notifyDeclarations) find(name string) (int, bool) {
	return slices.BinarySearchFunc(d, name, func(n Notify, name string) int { return cmp.Compare(n.Spec.Name, name) })
}

func matchAnyNotify(Notify) bool { return true }

// check verifies that the notify declarations read from a snapshot have valid names and are sorted.
func (d notifyDeclarations) check() error {
	for i, n := range d {
		if err := syntax.CheckName(n.Spec.Name); err != nil {
			return fmt.Errorf("notify: %w", err)
		}
		if i > 0 && d[i-1].Spec.Name >= n.Spec.Name {
			return errors.New("the notify declarations are not in order")
		}
	}
	return nil
}

// NotifiesOf returns all declared alert webhooks, sorted by name. The caller must not change them.
func NotifiesOf(s *State) []Notify { return s.notifies }

// NotifyOf returns the alert webhook with the given name.
func NotifyOf(s *State, name string) (Notify, bool) {
	if i, ok := s.notifies.find(name); ok {
		return s.notifies[i], true
	}
	return Notify{}, false
}

// NotifiesUsing returns the names of the alert webhooks that read their URL or headers from the given secret.
func NotifiesUsing(s *State, secret string) (names []string) {
	for _, n := range s.notifies {
		if n.Spec.URLSecret == secret || n.Spec.HeadersSecret == secret {
			names = append(names, n.Spec.Name)
		}
	}
	return names
}

// IsDuplicateWebhook reports whether another notify declaration, whose name sorts earlier, sends the same messages to the same webhook.
// In that case only the other declaration sends them.
func (n Notify) IsDuplicateWebhook(s *State) bool {
	return slices.ContainsFunc(s.notifies, func(other Notify) bool {
		spec := other.Spec
		spec.Name = n.Spec.Name
		return other.Spec.Name < n.Spec.Name && spec == n.Spec && (!spec.OnlySet || other.Set == n.Set)
	})
}

// WarnIfAlertsOrBackupsEnd returns a warning if the given changes remove the last mesh-wide notify declaration, and another if they remove
// the last target that backs up the mesh itself.
func WarnIfAlertsOrBackupsEnd(s *State, changes []intent.Change) (warnings []string) {
	var notifies, backups struct{ goes, stays bool }
	hasChange := func(op, kind, name string) bool {
		return slices.ContainsFunc(changes, func(c intent.Change) bool { return c.Op == op && c.Kind == kind && (name == "" || c.Name == name) })
	}
	for _, n := range s.notifies {
		if goes := hasChange(intent.OpRemove, intent.ChangeNotify, n.Spec.Name); !n.Spec.OnlySet {
			notifies.goes, notifies.stays = notifies.goes || goes, notifies.stays || !goes
		}
	}
	for _, t := range s.BackupTargets() {
		if goes := hasChange(intent.OpRemove, intent.ChangeBackupTarget, t.Spec.Name); t.Spec.Mesh != nil {
			backups.goes, backups.stays = backups.goes || goes, backups.stays || !goes
		}
	}

	if notifies.goes && !notifies.stays && !hasChange(intent.OpAdd, intent.ChangeNotify, "") {
		warnings = append(warnings, "that is the last notify for the whole mesh, so nobody hears of its troubles; declare one in a file of its own")
	}
	if backups.goes && !backups.stays && !hasChange(intent.OpAdd, intent.ChangeBackupTarget, "") {
		warnings = append(warnings,
			"that is the last backup of the mesh, so its declarations and secrets are no longer saved; declare a target with mesh {} in a file of its own")
	}
	return warnings
}

// UnknownNotify returns the "not found" error for an alert webhook.
func UnknownNotify(verb, name string) *topology.Rejected {
	return reject(topology.RejectUnknown, "%s notify %q: there is no such declaration (ganglion show)", verb, Clip(name))
}

// checkSecretUnusedByWebhooks rejects the deletion of a secret that holds the URL or the headers of a webhook.
func checkSecretUnusedByWebhooks(s *State, secret string) *topology.Rejected {
	if names := NotifiesUsing(s, secret); len(names) > 0 {
		return reject(topology.RejectConflict, "delete secret %s: it is used by notify %s; change or delete that declaration first", secret, strings.Join(names, ", "))
	}
	return nil
}

// notifyEditor stores and removes notify declarations, and records their alerts.
type notifyEditor struct {
	state *State
	tx    *txn
}

// store saves the alert webhooks of an apply. With pruning, it also deletes those that the same project declared earlier and
// now omits.
func (ed notifyEditor) store(c PutIntents) *topology.Rejected {
	var list []Notify
	for _, spec := range c.Intents.Notifies {
		list = append(list, Notify{Spec: spec, Set: c.Set})
	}
	return ed.replaceDeclarations(list, func(n Notify) bool { return c.Prune && n.Set == c.Set })
}

// replaceDeclarations stores the Spec and Set of each declaration in list, and deletes each other declaration for which
// shouldDelete returns true. Existing alerts stay, because they describe the present mesh.
func (ed notifyEditor) replaceDeclarations(list []Notify, shouldDelete func(Notify) bool) *topology.Rejected {
	named := map[string]bool{}
	for _, n := range list {
		if named[n.Spec.Name] {
			return reject(topology.RejectInvalid, "declare notify %s: it is declared twice", n.Spec.Name)
		}
		named[n.Spec.Name] = true
		if r := ed.put(n.Spec, n.Set); r != nil {
			return r
		}
	}

	for _, n := range ed.state.notifies {
		if !named[n.Spec.Name] && shouldDelete(n) {
			_ = ed.delete(DeleteNotify{n.Spec.Name}) // cannot fail, because the declaration exists
		}
	}
	if n := len(ed.state.notifies); n > MaxNotifies {
		return reject(topology.RejectLimit, "declare notify: the mesh would have %d such declarations, the limit is %d", n, MaxNotifies)
	}
	return nil
}

// put stores one declaration. Applying the same one again changes nothing.
func (ed notifyEditor) put(spec intent.Notify, set string) *topology.Rejected {
	if err := syntax.CheckName(spec.Name); err != nil {
		return reject(topology.RejectInvalid, "declare notify: %v", err)
	}
	for _, name := range []string{spec.URLSecret, spec.HeadersSecret} {
		if _, ok := ed.state.secrets.Get(name); name != "" && !ok {
			return reject(topology.RejectUnknown, "declare notify %s: there is no secret %q; run ganglion secret set %[2]s", spec.Name, Clip(name))
		}
	}

	n, existed := NotifyOf(ed.state, spec.Name)
	if spec.OnlySet && cmp.Or(set, n.Set) == "" {
		return reject(topology.RejectInvalid, "declare notify %s: only_set needs a set; apply it with --set", spec.Name)
	}
	if set = cmp.Or(set, n.Set); existed && n.Spec == spec && n.Set == set {
		return nil
	}

	if n.Spec.URL != spec.URL || n.Spec.URLSecret != spec.URLSecret || n.Spec.Heartbeat != spec.Heartbeat { // the new webhook has received no alert yet
		n.Alerts, n.Failure = slices.Clone(n.Alerts), ""
		for i := range n.Alerts {
			n.Alerts[i].Sent = false
		}
	}
	if spec.Level != intent.NotifyWarning { // warnings are no longer wanted; drop them without reporting them as ended
		n.Alerts = slices.DeleteFunc(slices.Clone(n.Alerts), func(a Alert) bool { return a.Warning })
	}

	n.Spec, n.Set, n.Modified, ed.tx.changed = spec, set, ed.tx.index, true
	ed.save(n)
	return nil
}

func (ed notifyEditor) save(n Notify) {
	i, existed := ed.state.notifies.find(n.Spec.Name)
	end := i
	if n.Recorded = ed.tx.index; existed {
		end++
	}
	ed.state.notifies = slices.Replace(slices.Clone(ed.state.notifies), i, end, n)
}

func (ed notifyEditor) delete(c DeleteNotify) *topology.Rejected {
	i, ok := ed.state.notifies.find(c.Name)
	if !ok {
		return UnknownNotify("delete", c.Name)
	}
	ed.state.notifies, ed.tx.changed = slices.Concat(ed.state.notifies[:i], ed.state.notifies[i+1:]), true
	return nil
}

// recordAlerts stores the current alerts of a notify declaration. The revision of the state stays the same, because no
// placement depends on alerts.
func (ed notifyEditor) recordAlerts(c RecordAlerts) *topology.Rejected {
	n, ok := NotifyOf(ed.state, c.Name)
	switch {
	case !ok || n.Recorded != c.Expect:
		return reject(topology.RejectConflict, "record the alerts of notify %s: it has changed meanwhile", Clip(c.Name))
	case len(c.Alerts) > MaxAlerts:
		return reject(topology.RejectLimit, "record the alerts of notify %s: there are %d, the limit is %d", c.Name, len(c.Alerts), MaxAlerts)
	}
	n.Alerts, n.Failure = c.Alerts, Clip(c.Failure)
	ed.save(n)
	return nil
}
