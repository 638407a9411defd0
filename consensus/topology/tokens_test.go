package topology

import (
	"bytes"
	"errors"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

func accessWorld(t *testing.T) *world {
	w := newWorld(t)
	w.must(Command{SetLevel: &SetLevel{Level: AccessLevel}})
	return w
}

func putToken(id string, terms TokenTerms) Command {
	return Command{PutToken: &PutToken{ID: id, Role: "agent", Hash: []byte("hash"), Terms: &terms}}
}

func joinOf(name, token string) Command {
	return Command{EnrolHost: &EnrolHost{Name: name, ID: "id-" + name, Token: token}}
}

func TestAJoinSpendsOneUse(t *testing.T) {
	w := accessWorld(t)
	w.enrol("old")
	w.must(putToken("two", TokenTerms{Uses: 2}))
	w.must(joinOf("h1", "two"))
	w.must(joinOf("h1", "two"))
	w.must(joinOf("old", "two"))
	w.refuse(RejectConflict, Command{EnrolHost: &EnrolHost{Name: "h1", ID: "another", Token: "two"}})
	w.must(joinOf("h2", "two"))
	if why := w.refuse(RejectConflict, joinOf("h3", "two")); !strings.Contains(why, "used up") {
		t.Error(why)
	}
	if token, _ := w.state.Token("two"); !slices.Equal(token.Terms.Keys, []string{"id-h1", "id-h2"}) {
		t.Errorf("keys %v", token.Terms.Keys)
	}
	w.must(putToken("named", TokenTerms{Host: "db"}))
	w.refuse(RejectConflict, joinOf("h3", "named"))
	w.must(Command{DropToken: &DropToken{ID: "named"}})
	w.refuse(RejectConflict, joinOf("db", "named"))
}

func TestALoginSpendsOneUse(t *testing.T) {
	w := accessWorld(t)
	w.must(putToken("ann", TokenTerms{Uses: 1, Operator: "ann", Rights: Rights{Can: CanRead, Apps: []string{"web"}}}))
	w.must(putToken("hosts", TokenTerms{}))
	w.refuse(RejectConflict, joinOf("h1", "ann"))
	w.refuse(RejectConflict, Command{UseToken: &UseToken{ID: "hosts", Key: "k1"}})
	w.must(Command{UseToken: &UseToken{ID: "ann", Key: "k1"}})
	w.must(Command{UseToken: &UseToken{ID: "ann", Key: "k1"}})
	w.refuse(RejectConflict, Command{UseToken: &UseToken{ID: "ann", Key: "k2"}})

	before := w.state.Tokens()
	w.must(Command{Restore: new(accessWorld(t).state.Restoration())})
	back, err := Read(bytes.NewReader(snapshot(t, w.state)))
	if err != nil || !reflect.DeepEqual(back.Tokens(), before) || len(back.WithoutSecrets().Tokens()) > 0 {
		t.Errorf("after a restore and a snapshot: %+v, %v", back.Tokens(), err)
	}
}

func TestFaultyTermsAreRefused(t *testing.T) {
	w := accessWorld(t)
	for _, terms := range []TokenTerms{
		{Uses: -1}, {Uses: MaxTokenUses + 1}, {Host: "No Name"}, {Rights: Rights{Can: CanRead}}, {Operator: "ann"},
		{Operator: "ann", Rights: Rights{Can: "all"}}, {Operator: "ann", Host: "h1", Rights: Rights{Can: CanRead}},
		{Operator: "ann", Rights: Rights{Can: CanRead, Apps: []string{""}}}, {Operator: "ann", Rights: Rights{Can: CanRead, Apps: []string{"web*"}}},
	} {
		w.refuse(RejectInvalid, putToken("t", terms))
	}
}

func TestEndedTokensMakeRoom(t *testing.T) {
	w, now := accessWorld(t), time.UnixMilli(1e12)
	w.must(Command{PutToken: &PutToken{ID: "earlier"}})
	w.must(putToken("expired", TokenTerms{Expires: now.UnixMilli()}))
	w.must(putToken("valid", TokenTerms{Expires: now.UnixMilli() + 1}))
	w.must(putToken("operator", TokenTerms{Uses: 1, Operator: "ann", Rights: Rights{Can: CanRead}}))
	w.must(Command{UseToken: &UseToken{ID: "operator", Key: "k"}})
	for id, age := range map[string]time.Duration{"used": usedUpKept, "just-used": time.Second} {
		w.must(putToken(id, TokenTerms{Uses: 1}))
		join := joinOf(id, id)
		join.At = now.Add(-age).UnixMilli()
		w.must(join)
	}
	if ended := EndedTokens(w.state, now); !slices.Equal(ended, []string{"expired", "used"}) {
		t.Errorf("ended: %v", ended)
	}
	for i := w.state.tokens.Len(); i < MaxTokens; i++ {
		w.state.tokens = insert(w.state.tokens, strconv.Itoa(i), PutToken{ID: strconv.Itoa(i)})
	}
	put := putToken("new", TokenTerms{})
	w.refuse(RejectLimit, put)
	put.PutToken.Ended = EndedTokens(w.state, now)
	w.must(put)
	if stored, _ := w.state.Token("new"); w.state.tokens.Len() != MaxTokens-2 || stored.Ended != nil {
		t.Errorf("%d tokens after %v have ended; stored %+v", w.state.tokens.Len(), put.PutToken.Ended, stored)
	}
}

// Voters of an earlier release apply the same commands, and must come to the same state.
func TestAccessChangesNothingBelowItsLevel(t *testing.T) {
	for _, level := range []uint{AccessLevel - 1, AccessLevel} {
		w := newWorld(t)
		w.must(Command{SetLevel: &SetLevel{Level: level}})
		w.enrol("h1")
		w.must(Command{SetDrain: &SetDrain{Host: "h1", Drain: DrainDraining}})
		facts := len(w.state.outbox.all())
		w.must(Command{SetDrain: &SetDrain{Host: "h1", Drain: DrainNone}})
		w.must(Command{PutToken: &PutToken{ID: "t"}})
		w.must(Command{DropToken: &DropToken{ID: "t"}})
		facts = len(w.state.outbox.all()) - facts
		w.must(Command{By: "operator/ann", PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{{Name: "web"}}}}})
		app, _ := w.state.App("web")
		if by := app.History[0].By; level < AccessLevel && (facts != 0 || by != "") || level == AccessLevel && (facts != 3 || by != "operator/ann") {
			t.Errorf("level %d: %d facts, history by %q", level, facts, by)
		}
	}
	for _, c := range []Command{putToken("t", TokenTerms{}), joinOf("h1", "t"), {UseToken: &UseToken{}}, {Thaw: &Thaw{User: "ann"}}, {PutToken: &PutToken{Ended: []string{"t"}}}} {
		if err := ThisRelease().Fits(c, AccessLevel-1); !errors.As(err, new(*AboveLevelError)) {
			t.Errorf("%+v fits the level before: %v", c, err)
		}
	}
}
