package api

import (
	"fmt"
	"strings"
)

// The values of ?stale=, with which a read accepts an answer that was given without a leader.
const (
	StaleAllowed = "true" // answer without a leader if there is no quorum, or no leader is elected in time
	StaleNow     = "now"  // answer at once, without looking for a leader
)

// Quorum is one host's view of the voters.
type Quorum struct {
	Voters int      `json:"voters"` // number of voters; 0 if the host knows none
	Lost   []string `json:"lost"`   // the hosts of the voters that gossip does not see alive
	// Moved is set if the address of the host has changed since it last reached a leader. The lost voters may then run at
	// new addresses too.
	Moved *AddressChange `json:"moved,omitempty"`
}

// AddressChange is a change of a host's IP address.
type AddressChange struct {
	Host string `json:"host"`
	From string `json:"from"`
	To   string `json:"to"`
}

// Gone reports whether too few voters are left to elect a leader.
func (q Quorum) Gone() bool { return q.Voters-len(q.Lost) <= q.Voters/2 }

// Cause says which voters are lost: "2 of 3 voters are lost (h2, h3)".
func (q Quorum) Cause() string {
	names := strings.Join(q.Lost, ", ")
	switch {
	case q.Voters == 0:
		return "no voter answers"
	case q.Voters == 1:
		return "the only voter is lost (" + names + ")"
	case len(q.Lost) == 1:
		return fmt.Sprintf("1 of %d voters is lost (%s)", q.Voters, names)
	}
	return fmt.Sprintf("%d of %d voters are lost (%s)", len(q.Lost), q.Voters, names)
}

// Advice returns the remedy for a lost quorum: the beginning of a sentence, and the command that completes it.
func (q Quorum) Advice() (text, command string) {
	if m := q.Moved; m != nil {
		return fmt.Sprintf("The address of %s has changed from %s to %s. Only if the lost voters are gone for good, see ganglion recover --help. "+
			"If they have new addresses too, run on %[1]s, with one of those:", m.Host, m.From, m.To), "ganglion join ADDRESS"
	}

	const recoverLost, where = "ganglion recover --lost ", " gone for good, run on a surviving host:"
	switch len(q.Lost) {
	case 0:
		return "Bring the voters back. If they are" + where, recoverLost + "HOST,HOST"
	case 1:
		return "Bring it back. If it is" + where, recoverLost + q.Lost[0]
	}
	return "Bring them back. If they are" + where, recoverLost + strings.Join(q.Lost, ",")
}

// Refusal returns the error for a request that needs a leader while the quorum is lost.
func (q Quorum) Refusal() *Error {
	advice, command := q.Advice()
	return &Error{Code: CodeNoLeader, Quorum: &q, Message: "no leader: " + q.Cause() + "; nothing was changed. " + advice + " " + command}
}

// Leaderless describes an answer that was given without a leader. Such an answer may lack recent changes, so it is meant
// for people, and no automatic decision may rely on it.
type Leaderless struct {
	Quorum
	Why      string `json:"why,omitempty"`    // why no leader answers although enough voters are alive
	Host     string `json:"host"`             // the host that gave the answer
	Revision uint64 `json:"revision"`         // revision of the answering host's mesh state; 0 if it has no state
	Behind   bool   `json:"behind,omitempty"` // the host knows that its state lacks later changes
}

// Trouble says why there is no leader, and what to do.
func (l Leaderless) Trouble() string {
	if !l.Gone() {
		return l.Why
	}
	advice, command := l.Advice()
	return "no leader: " + l.Cause() + ". " + advice + " " + command
}

// Source says where the answer comes from.
func (l Leaderless) Source() string {
	switch {
	case l.Revision == 0:
		return "This is what the hosts that " + l.Host + " reaches know. It lacks what is declared, and the copies of other hosts."
	case l.Behind:
		return fmt.Sprintf("This is what %s and the hosts that it reaches know, at revision %d. It lacks later changes.", l.Host, l.Revision)
	}
	return fmt.Sprintf("This is what %s and the hosts that it reaches know, at revision %d. It may lack later changes.", l.Host, l.Revision)
}
