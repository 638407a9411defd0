package state_test

import (
	"bytes"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func accessWorld(t *testing.T) *world {
	w := newWorld(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: AccessLevel}})
	return w
}

func putToken(id string, terms TokenTerms) Command {
	return Command{PutToken: &PutToken{ID: id, Role: "agent", Hash: []byte("hash"), Terms: &terms}}
}

func joinOf(name, token string) Command {
	return Command{EnrolHost: &EnrolHost{Name: name, ID: "id-" + name, Token: token}}
}

func TestJoinSpendsOneUseOfItsToken(t *testing.T) {
	w := accessWorld(t)
	w.Enrol("old")
	w.Must(putToken("two", TokenTerms{Uses: 2}))
	w.Must(joinOf("h1", "two"))
	w.Must(joinOf("h1", "two"))
	w.Must(joinOf("old", "two"))
	w.Refuse(RejectConflict, Command{EnrolHost: &EnrolHost{Name: "h1", ID: "another", Token: "two"}})
	w.Must(joinOf("h2", "two"))
	if why := w.Refuse(RejectConflict, joinOf("h3", "two")); !strings.Contains(why, "used up") {
		t.Error(why)
	}
	if token, _ := w.State.Token("two"); !slices.Equal(token.Terms.Keys, []string{"id-h1", "id-h2"}) {
		t.Errorf("keys %v", token.Terms.Keys)
	}
	w.Must(putToken("named", TokenTerms{Host: "db"}))
	w.Refuse(RejectConflict, joinOf("h3", "named"))
	w.Must(Command{DropToken: &DropToken{ID: "named"}})
	w.Refuse(RejectConflict, joinOf("db", "named"))
}

func TestLoginSpendsOneUseOfItsToken(t *testing.T) {
	w := accessWorld(t)
	w.Must(putToken("ann", TokenTerms{Uses: 1, Operator: "ann", Rights: Rights{Can: CanRead, Apps: []string{"web"}}}))
	w.Must(putToken("hosts", TokenTerms{}))
	w.Refuse(RejectConflict, joinOf("h1", "ann"))
	w.Refuse(RejectConflict, Command{UseToken: &UseToken{ID: "hosts", Key: "k1"}})
	w.Must(Command{UseToken: &UseToken{ID: "ann", Key: "k1"}})
	w.Must(Command{UseToken: &UseToken{ID: "ann", Key: "k1"}})
	w.Refuse(RejectConflict, Command{UseToken: &UseToken{ID: "ann", Key: "k2"}})

	before := w.State.Tokens()
	w.Must(Command{Restore: new(accessWorld(t).State.ToRestoreCommand())})
	back, err := Read(bytes.NewReader(SnapshotOf(t, w.State)))
	if err != nil || !reflect.DeepEqual(back.Tokens(), before) || len(back.WithoutSecrets().Tokens()) > 0 {
		t.Errorf("after a restore and a snapshot: %+v, %v", back.Tokens(), err)
	}
}

func TestInvalidTokenLimitsAreRefused(t *testing.T) {
	w := accessWorld(t)
	for _, terms := range []TokenTerms{
		{Uses: -1}, {Uses: MaxTokenUses + 1}, {Host: "No Name"}, {Rights: Rights{Can: CanRead}}, {Operator: "ann"},
		{Operator: "ann", Rights: Rights{Can: "all"}}, {Operator: "ann", Host: "h1", Rights: Rights{Can: CanRead}},
		{Operator: "ann", Rights: Rights{Can: CanRead, Apps: []string{""}}}, {Operator: "ann", Rights: Rights{Can: CanRead, Apps: []string{"web*"}}},
	} {
		w.Refuse(RejectInvalid, putToken("t", terms))
	}
}

func TestExpiredTokensAreDeletedAtTheLimit(t *testing.T) {
	w, now := accessWorld(t), time.UnixMilli(1e12)
	w.Must(Command{PutToken: &PutToken{ID: "earlier"}})
	w.Must(putToken("expired", TokenTerms{Expires: now.UnixMilli()}))
	w.Must(putToken("valid", TokenTerms{Expires: now.UnixMilli() + 1}))
	w.Must(putToken("operator", TokenTerms{Uses: 1, Operator: "ann", Rights: Rights{Can: CanRead}}))
	w.Must(Command{UseToken: &UseToken{ID: "operator", Key: "k"}})
	for id, age := range map[string]time.Duration{"used": UsedUpKept, "just-used": time.Second} {
		w.Must(putToken(id, TokenTerms{Uses: 1}))
		join := joinOf(id, id)
		join.At = now.Add(-age).UnixMilli()
		w.Must(join)
	}
	if ended := EndedTokens(w.State, now); !slices.Equal(ended, []string{"expired", "used"}) {
		t.Errorf("ended: %v", ended)
	}
	for i := len(w.State.Tokens()); i < MaxTokens; i++ {
		w.State.AddToken(PutToken{ID: strconv.Itoa(i)})
	}
	put := putToken("new", TokenTerms{})
	w.Refuse(RejectLimit, put)
	put.PutToken.Ended = EndedTokens(w.State, now)
	w.Must(put)
	if stored, _ := w.State.Token("new"); len(w.State.Tokens()) != MaxTokens-2 || stored.Ended != nil {
		t.Errorf("%d tokens after %v have ended; stored %+v", len(w.State.Tokens()), put.PutToken.Ended, stored)
	}
}

// Voters of an earlier release apply the same commands, and must come to the same state.
func TestTokenCommandsStayCompatibleWithOlderVoters(t *testing.T) {
	for _, level := range []uint{AccessLevel - 1, AccessLevel} {
		w := newWorld(t)
		w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: level}})
		w.Enrol("h1")
		w.Must(Command{SetDrain: &SetDrain{Host: "h1", Drain: DrainDraining}})
		facts := len(w.State.UnpublishedEvents(0))
		w.Must(Command{SetDrain: &SetDrain{Host: "h1", Drain: DrainNone}})
		w.Must(Command{PutToken: &PutToken{ID: "t"}})
		w.Must(Command{DropToken: &DropToken{ID: "t"}})
		facts = len(w.State.UnpublishedEvents(0)) - facts
		w.Must(Command{By: "operator/ann", PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{{Name: "web"}}}}})
		app, _ := w.State.App("web")
		if by := app.History[0].By; level < AccessLevel && (facts != 0 || by != "") || level == AccessLevel && (facts != 3 || by != "operator/ann") {
			t.Errorf("level %d: %d facts, history by %q", level, facts, by)
		}
	}
}
