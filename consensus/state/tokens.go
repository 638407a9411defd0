package state

import (
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Limits of one token.
const (
	MaxTokenUses   = 1000
	MaxTokenApps   = 100
	MaxTokenGrants = 32
)

// usedUpRetention is how long a join token is kept after its last use, so that a host can repeat a join whose answer was
// lost.
const usedUpRetention = time.Hour

// SettingTokens is the SettingChange.Setting for a token that was created, used or revoked.
const SettingTokens = "tokens"

// TokenTerms holds the limits of a token and records its use. A token without terms admits any number of hosts and
// never expires. Times are Unix milliseconds by the clock of a leader.
type TokenTerms struct {
	Expires int64  `json:"expires,omitempty"` // 0: never
	Uses    int    `json:"uses,omitempty"`    // how many hosts or operator logins the token admits; 0 means any number
	Host    string `json:"host,omitempty"`    // the only name under which a host may join
	Worker  bool   `json:"worker,omitempty"`  // whether hosts that join with the token become workers

	// Operator and Rights are set for a login token, as opposed to a join token for hosts. They hold the user's name and
	// permissions. The client certificates issued at login refer to the token, and stop working when it expires or is
	// revoked.
	Operator string          `json:"operator,omitempty"`
	Rights   topology.Rights `json:"rights,omitzero"`
	// Unconfined is set if the token's maker has asked for rights on some apps that are not confined.
	Unconfined bool `json:"unconfined,omitempty"`

	// Apply sets the following fields.

	Created  int64    `json:"created,omitempty"`
	By       string   `json:"by,omitempty"`
	Keys     []string `json:"keys,omitempty"` // ids of the keys admitted so far; recorded only if Uses sets a limit
	LastUsed int64    `json:"last_used,omitempty"`
}

// UseToken is the command that counts an operator's login against the token's limit on uses. Logging in again with the same
// public key is not counted twice.
type UseToken struct {
	ID  string `json:"id"`
	Key string `json:"key"` // id of the public key
}

// limitsAndUsage returns the terms of a token; all are zero if it has none.
func (token PutToken) limitsAndUsage() TokenTerms {
	if token.Terms == nil {
		return TokenTerms{}
	}
	return *token.Terms
}

// Expired reports whether the token has expired at the time now.
func (token PutToken) Expired(now time.Time) bool {
	end := token.limitsAndUsage().Expires
	return end != 0 && now.UnixMilli() >= end
}

// UsedUp reports whether the token has reached its maximum number of joins or logins.
func (token PutToken) UsedUp() bool {
	terms := token.limitsAndUsage()
	return terms.Uses > 0 && len(terms.Keys) >= terms.Uses
}

// IsOperatorToken reports whether the token is an operator's.
func (token PutToken) IsOperatorToken() bool { return token.limitsAndUsage().Operator != "" }

// ForWorkers reports whether the hosts that the token admits are workers.
func (token PutToken) ForWorkers() bool { return token.limitsAndUsage().Worker }

// WhyNotValidFor returns why the token does not admit a key, or "". host is the name of a joining
// host, and empty for an operator. Expiry needs a clock and is not checked.
func (token PutToken) WhyNotValidFor(host, key string) string {
	switch terms := token.limitsAndUsage(); {
	case token.IsOperatorToken() && host != "":
		return "token " + token.ID + " is for an operator and admits no host; use it with ganglion login"
	case !token.IsOperatorToken() && host == "":
		return "token " + token.ID + " is for hosts; make one with ganglion token create --role operator"
	case terms.Host != "" && terms.Host != host:
		return fmt.Sprintf("token %s is for host %s, not for %s; make another with ganglion token create", token.ID, terms.Host, host)
	case token.UsedUp() && !slices.Contains(terms.Keys, key):
		return fmt.Sprintf("token %s is used up (%d of %d uses); make another with ganglion token create", token.ID, len(terms.Keys), terms.Uses)
	}
	return ""
}

// describe names a token and its terms in an event.
func (token PutToken) describe() string {
	terms, text := token.limitsAndUsage(), token.ID+" for hosts"
	switch {
	case token.IsOperatorToken():
		text = fmt.Sprintf("%s for operator %s (%s)", token.ID, terms.Operator, terms.Rights)
	case terms.Worker && terms.Host != "":
		text = token.ID + " for worker " + terms.Host
	case terms.Worker:
		text = token.ID + " for workers"
	case terms.Host != "":
		text = token.ID + " for host " + terms.Host
	}
	if terms.Uses > 0 {
		text += fmt.Sprintf(", %d of %d uses", len(terms.Keys), terms.Uses)
	}
	if terms.Expires != 0 {
		text += ", until " + time.UnixMilli(terms.Expires).UTC().Format(time.RFC3339)
	}
	return text
}

// EndedTokens returns the ids of the tokens that can be deleted, for PutToken.Ended: expired tokens, and join tokens
// that were used up a while ago. If the mesh has MaxTokens tokens, it includes every used-up join token.
func EndedTokens(s *State, now time.Time) (ids []string) {
	full := s.tokens.Len() >= MaxTokens
	for t := range radix.Values(s.tokens) {
		old := now.Sub(time.UnixMilli(t.limitsAndUsage().LastUsed)) >= usedUpRetention
		if t.Expired(now) || t.UsedUp() && !t.IsOperatorToken() && (old || full) {
			ids = append(ids, t.ID)
		}
	}
	return ids
}

// Check validates the fields that a user can choose, and returns the first error.
func (t TokenTerms) Check() error {
	switch {
	case t.Uses < 0 || t.Uses > MaxTokenUses:
		return fmt.Errorf("%d uses: want 1 to %d", t.Uses, MaxTokenUses)
	case t.Operator == "" && (t.Rights.Can != "" || t.Rights.Scoped() || t.Rights.Confined):
		return fmt.Errorf("only the token of an operator has rights")
	case t.Unconfined && !t.Rights.Unconfined():
		return fmt.Errorf("an unconfined token can operate or write, names its apps or its projects, and is not also confined")
	case t.Operator != "" && (t.Host != "" || t.Worker):
		return fmt.Errorf("the token of an operator admits no host")
	}
	if err := checkRights(t.Rights); err != nil && t.Operator != "" {
		return err
	}
	names := slices.DeleteFunc([]string{t.Host, t.Operator, t.Rights.Set}, func(name string) bool { return name == "" })
	for _, name := range append(names, t.Rights.Apps...) {
		if err := syntax.CheckName(name); err != nil {
			return err
		}
	}
	return nil
}

// tokenEditor stores, spends and revokes tokens.
type tokenEditor struct {
	state *State
	tx    *txn
}

func (ed *tokenEditor) put(c PutToken) *topology.Rejected {
	if c.ID == "" || len(c.ID) > MaxID || len(c.Role) > MaxID || len(c.Hash) > MaxID {
		return reject(topology.RejectInvalid, "put token %q: id must have 1 to %d bytes, role and hash at most as many", c.ID, MaxID)
	}
	if c.Terms != nil {
		terms := *c.Terms
		if err := terms.Check(); err != nil {
			return reject(topology.RejectInvalid, "put token %s: %v", c.ID, err)
		}
		terms.Created, terms.By, terms.Keys, terms.LastUsed = ed.tx.proposedAtMS, ed.tx.requester, nil, 0
		c.Terms = &terms
	}

	for _, id := range c.Ended {
		ed.state.tokens = remove(ed.state.tokens, id)
	}
	if _, ok := ed.state.Token(c.ID); !ok && ed.state.tokens.Len() >= MaxTokens {
		return reject(topology.RejectLimit, "put token %s: the mesh has %d tokens, the limit; revoke some", c.ID, MaxTokens)
	}
	c.Ended = nil
	ed.state.tokens = insert(ed.state.tokens, c.ID, c)
	ed.recordTokenChange("", c.describe())
	return nil
}

func (ed *tokenEditor) drop(c DropToken) *topology.Rejected {
	t, ok := ed.state.Token(c.ID)
	if !ok {
		return reject(topology.RejectUnknown, "revoke token %s: there is no such token", c.ID)
	}
	ed.state.tokens = remove(ed.state.tokens, c.ID)
	ed.recordTokenChange(t.describe(), "")
	return nil
}

// recordTokenChange marks the state as changed, and queues an audit event with the token's old and new description. Meshes
// below mesh level AccessLevel get no such event.
func (ed *tokenEditor) recordTokenChange(oldDescription, newDescription string) {
	if ed.tx.changed = true; ed.state.level >= AccessLevel {
		ed.tx.queueSettingChangeEvent(SettingTokens, oldDescription, newDescription)
	}
}

func (ed *tokenEditor) use(c UseToken) *topology.Rejected {
	if c.Key == "" || len(c.Key) > MaxID {
		return reject(topology.RejectInvalid, "use token %s: key id must have 1 to %d bytes", c.ID, MaxID)
	}
	return ed.consumeTokenUse(c.ID, "", c.Key)
}

// consumeTokenUse counts one use of a token by a key. host is the name of the joining host, or "" for an operator.
func (ed *tokenEditor) consumeTokenUse(id, host, key string) *topology.Rejected {
	token, ok := ed.state.Token(id)
	if !ok {
		return reject(topology.RejectConflict, "token %s was revoked; make another with ganglion token create", id)
	}
	if why := token.WhyNotValidFor(host, key); why != "" {
		return reject(topology.RejectConflict, "%s", why)
	}

	terms := token.limitsAndUsage()
	if terms.Uses == 0 || slices.Contains(terms.Keys, key) {
		return nil
	}
	terms.Keys, terms.LastUsed = append(slices.Clone(terms.Keys), key), ed.tx.proposedAtMS
	next := token
	next.Terms = &terms
	ed.state.tokens = insert(ed.state.tokens, id, next)
	ed.recordTokenChange(token.describe(), next.describe())
	return nil
}

// requesterForHistory returns the requester to record in an app's history. It returns "" below mesh level AccessLevel,
// where voters do not know the field Applied.By.
func (t *txn) requesterForHistory() string {
	if t.state.level < AccessLevel {
		return ""
	}
	return t.requester
}
